#include "fs/mount/insight/mount_insight.h"

#include "base/json_fields.h"
#include "fs/control/control_socket.h"
#include "fs/mount/insight/activity_report.h"
#include "fs/mount/insight/cluster_activity.h"
#include "fs/mount/insight/cluster_locks.h"
#include "fs/mount/insight/deleted_files.h"
#include "fs/mount/insight/lock_report.h"

namespace corral {

using nlohmann::json;

namespace {
constexpr Duration kBetweenWatchLooks = std::chrono::seconds(1);

Duration interval_in(const json& request) {
  constexpr std::uint64_t kShortestMs = 100;
  constexpr std::uint64_t kLongestMs = 3'600'000;
  return std::chrono::milliseconds(std::clamp(json_fields::number(request, "interval_ms"), kShortestMs, kLongestMs));
}
}  // namespace

MountInsight::MountInsight(Parts parts)
    : note_event_(std::move(parts.note_event)),
      processes_(parts.filesystem.volume().executor, parts.device),
      parts_{parts.filesystem.volume().executor,
             parts.filesystem,
             parts.front,
             parts.node,
             parts.jobs,
             processes_,
             queries_,
             std::move(parts.tell_event)},
      space_(parts_),
      contention_(parts_),
      gate_(parts_.executor),
      queries_(parts_.executor, parts.node, std::move(parts.own_name),
               {.answer = std::bind_front(&MountInsight::answer, this),
                .heard = std::bind_front(&MountInsight::heard, this)}),
      watches_(parts_.executor) {
  watches_.spawn(watch_space());
  if (parts.node != nullptr) watches_.spawn(watch_contention());
}

Task<void> MountInsight::watch_space() {
  co_await parts_.executor.yield();
  do {
    co_await space_.look(ending_.get_token());
  } while (co_await sleep_unless_stopped(parts_.executor, kBetweenWatchLooks, ending_.get_token()));
}

Task<void> MountInsight::watch_contention() {
  while (co_await sleep_unless_stopped(parts_.executor, kBetweenWatchLooks, ending_.get_token()))
    co_await contention_.look(ending_.get_token());
}

Task<void> MountInsight::end() {
  ending_.request_stop();
  co_await gate_.close();
  co_await watches_.join();
}

bool MountInsight::knows(const json& request) {
  const std::string command = command_of(request);
  return command == "cluster-activity" || command == "cluster-locks" || command == "deleted-files";
}

Task<Result<json>> MountInsight::run(json request, std::stop_token stop) {
  const std::optional<Gate::Pass> pass = gate_.enter();
  std::stop_source either;
  const auto end = [&either] { either.request_stop(); };
  const std::stop_callback client_gone(stop, end);
  const std::stop_callback mount_ends(ending_.get_token(), end);
  const std::string command = command_of(request);
  json report;
  if (pass && command == "cluster-activity")
    report = co_await survey_activity(parts_, interval_in(request), either.get_token());
  if (pass && command == "cluster-locks") report = co_await survey_locks(parts_, either.get_token());
  if (pass && command == "deleted-files") report = co_await survey_deleted(parts_, either.get_token());
  if (either.stop_requested()) co_return fail(ECANCELED, "this node has left the cluster meanwhile");
  report.update({{"node", queries_.own_name()}, {"lock_table", parts_.filesystem.superblock().lock_table}});
  co_return report;
}

Task<json> MountInsight::answer(json question, std::stop_token stop) {
  json reply = co_await dispatch(std::move(question), std::move(stop));
  reply["absent"] = absent();
  co_return reply;
}

Task<json> MountInsight::dispatch(json question, std::stop_token stop) {
  const std::string subject = json_fields::text(question, "ask");
  if (subject == "activity") co_return co_await sample_activity(parts_, interval_in(question), std::move(stop));
  if (subject == "waits") co_return report_waits(parts_);
  if (subject == "holders") co_return co_await report_holders(parts_, json_fields::list(question, "wanted"));
  if (subject == "deleted") co_return report_deleted(parts_);
  if (subject == "sizes") co_return report_sizes(parts_, json_fields::list(question, "inodes"));
  if (subject == "users") co_return co_await report_users(parts_, json_fields::list(question, "inodes"));
  if (subject == "space") co_return space_.counters();
  co_return json{{"error", "it runs an older release"}};
}

void MountInsight::heard(const json& news) {
  const std::string subject = json_fields::text(news, "about");
  if (subject == "space") space_.heard(news);
  if (subject != "contention") return;
  contention_.heard(news);
  note_event_(json_fields::dump(json_fields::field(news, "event")));
}

json MountInsight::absent() const {
  json nodes = json::array();
  if (parts_.node == nullptr) return nodes;
  for (const auto& [name, reason] : parts_.node->absent_nodes().list())
    nodes.push_back({{"node", name}, {"reason", reason}});
  return nodes;
}

void MountInsight::add_to_status(json& status) const {
  status.update({{"space", space_.describe()}, {"contended", contention_.contended()}, {"absent", absent()}});
}

void MountInsight::add_to_locks(json& locks) const {
  std::size_t waiting = 0;
  parts_.front.activity().lock_waits(0, waiting);
  locks.update({{"contended", contention_.contended()}, {"waiting_requests", waiting}});
}

void MountInsight::add_to_counters(json& counters) {
  const WaitTimes waits = parts_.front.activity().waits();
  const auto seconds = [](Duration time) { return std::chrono::duration<double>(time).count(); };
  counters["wait_seconds"] = {
      {"disk", seconds(waits.disk)}, {"locks", seconds(waits.locks)}, {"journal", seconds(waits.journal)}};
}

}  // namespace corral
