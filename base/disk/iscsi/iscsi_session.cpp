#include "base/disk/iscsi/iscsi_session.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <limits>
#include <utility>

#include <netinet/in.h>
#include <poll.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/disk/reservation_format.h"
#include "base/disk/scsi/optional_commands.h"
#include "base/disk/scsi/scsi_reservations.h"
#include "base/process/host_names.h"
#include "base/random.h"

namespace corral {

using namespace std::chrono_literals;
using scsi::Status;

namespace {
constexpr Duration kFirstPause = 50ms;
constexpr Duration kLongestPause = 2s;
constexpr Duration kBusyPause = 50ms;
constexpr Duration kLogoutTime = 2s;
/// Unit attentions that one nexus may find waiting.
constexpr int kMostAttentions = 64;
/// Retries are reported when they have lasted so long, and then at intervals.
constexpr Duration kQuietRetries = 3s;
constexpr Duration kBetweenReports = 30s;
constexpr Duration kAddressCheck = 400ms;

bool is_removed_from_host(sockaddr_storage address) {
  static_assert(offsetof(sockaddr_in, sin_port) == offsetof(sockaddr_in6, sin6_port));
  reinterpret_cast<sockaddr_in*>(&address)->sin_port = 0;
  const FileDescriptor trial(socket(address.ss_family, SOCK_DGRAM | SOCK_CLOEXEC, 0));
  return trial && bind(trial.get(), reinterpret_cast<const sockaddr*>(&address), sizeof(address)) != 0 &&
         errno == EADDRNOTAVAIL;
}

/// The line is dropped if it would block the event loop.
void print_delay(const std::string& message) {
  pollfd output{.fd = STDERR_FILENO, .events = POLLOUT, .revents = 0};
  if (poll(&output, 1, 0) != 1 || output.revents != POLLOUT) return;
  const std::string line = message + '\n';
  [[maybe_unused]] const ssize_t written = ::write(STDERR_FILENO, line.data(), line.size());
}

std::unexpected<Error> refused(const scsi::Command& command, const scsi::Outcome& outcome) {
  return fail_device(scsi::final_error_code(command, outcome), "{} failed: {}", command.name, scsi::describe(outcome));
}

std::vector<std::byte> what_came(const IscsiData& data, const scsi::Outcome& outcome) {
  std::span<const std::byte> all(*data.owned);
  auto came = all.first(std::min<std::size_t>(all.size(), outcome.transferred_bytes));
  return {came.begin(), came.end()};
}

/// Once. The connection may be gone when it returns.
Task<Result<scsi::Outcome>> execute_on(IscsiConnection& connection, std::string name, scsi::Command command,
                                       std::span<std::byte> data) {
  IscsiData copy = IscsiData::of({data.begin(), data.end()});
  IscsiConnection::Answer answer = co_await connection.perform(command, copy);
  if (!answer.answered) {
    co_return fail_device(ECONNABORTED, "{}: the connection broke during {}: it may have been executed", name,
                          command.name);
  }
  if (command.direction == scsi::Command::Direction::from_device) std::ranges::copy(*copy.owned, data.begin());
  co_return answer.outcome;
}

/// A connection that is being made, before the session's commands may use it.
class FreshConnection final : public scsi::Transport {
 public:
  FreshConnection(IscsiConnection& connection, const std::string& name) : connection_(connection), name_(name) {}
  const std::string& name() const override { return name_; }
  Task<Result<scsi::Outcome>> execute(scsi::Command command, std::span<std::byte> data) override {
    return execute_on(connection_, name_, command, data);
  }
  Task<Result<>> reset_logical_unit() override { co_return fail(EOPNOTSUPP); }

 private:
  IscsiConnection& connection_;
  const std::string& name_;
};

/// A place among the commands that a connection takes.
struct Start {
  explicit Start(std::shared_ptr<Semaphore> semaphore) : of(std::move(semaphore)) {}
  Start(const Start&) = delete;
  Start& operator=(const Start&) = delete;
  ~Start() { of->release(given_back); }
  std::shared_ptr<Semaphore> of;
  std::uint64_t given_back = 0;
};

/// The logical unit was reset or its task set cleared: what else was in flight may never be answered.
bool tells_of_aborted_commands(const scsi::Sense& sense) {
  return scsi::is_power_on_attention(sense) || (sense.key == scsi::kUnitAttention && sense.asc == 0x2F);
}

/// Address and port in digits; blocking.
Result<std::string> look_up(const std::string& host, std::uint16_t port) {
  IscsiName numeric;
  TRY(numeric.host, address_of_host(host));
  numeric.port = port;
  return numeric.portal();
}

/// After a reset all hosts restore their registrations at once, and each takes its own back when it sees another's. A
/// slow disk keeps them in step, so a host then pauses for a random number of round trips.
class BackingOff final : public scsi::Transport {
 public:
  BackingOff(Executor& executor, scsi::Transport& transport, std::uint64_t seed)
      : executor_(executor), transport_(transport), random_(seed) {}

  const std::string& name() const override { return transport_.name(); }
  Task<Result<>> reset_logical_unit() override { return transport_.reset_logical_unit(); }
  Task<Result<scsi::Outcome>> execute(scsi::Command command, std::span<std::byte> data) override {
    using namespace reservation_format;
    // The service action reservation key is in bytes 8 to 15 of the parameter list.
    const bool unregisters = command.cdb == reserve_out(Action::register_key).cdb &&
                             std::ranges::count(data.subspan(8, 8), std::byte{0}) == 8;
    const Time began = executor_.now();
    Result<scsi::Outcome> outcome = co_await transport_.execute(command, data);
    if (unregisters && outcome && outcome->status == Status::good) {
      most_trips_ += 8;
      const Duration pause = (executor_.now() - began) * static_cast<int>(random_.below(most_trips_));
      co_await executor_.sleep_for(std::min(pause, kLongestPause));
    }
    co_return outcome;
  }

 private:
  Executor& executor_;
  scsi::Transport& transport_;
  Random random_;
  std::uint64_t most_trips_ = 0;
};
}  // namespace

IscsiSession::IscsiSession(EventLoop& loop, IscsiName name, std::string shown_name, bool writes)
    : on_delay(print_delay),
      loop_(loop),
      executor_(loop.executor()),
      target_(std::move(name)),
      shown_name_(std::move(shown_name)),
      writes_(writes),
      helper_(loop, 1),
      changed_(loop.executor()),
      keeper_(std::in_place, loop.executor()) {}

IscsiSession::~IscsiSession() = default;

Task<Result<std::unique_ptr<IscsiSession>>> IscsiSession::open(EventLoop& loop, IscsiName name, std::string shown_name,
                                                               bool writes, std::uint64_t nexus) {
  auto session = std::unique_ptr<IscsiSession>(new IscsiSession(loop, std::move(name), std::move(shown_name), writes));
  IscsiIdentity& identity = session->identity_;
  CO_TRY(identity.initiator, initiator_name(session->target_));
  identity.target = session->target_.target;
  identity.lun = session->target_.lun;
  identity.user = session->target_.user;
  if (!identity.user.empty()) {
    CO_TRY(identity.secret, read_secret(session->target_.secret_file));
  }
  // A nexus of this process alone: programs on one host must not end each other's sessions.
  if (nexus == 0 && getrandom(&nexus, sizeof(nexus), 0) != sizeof(nexus))
    co_return fail(EIO, "cannot get random numbers");
  identity.session_random = static_cast<std::uint32_t>(nexus) & 0xFFFFFF;
  identity.session_qualifier = static_cast<std::uint16_t>(nexus >> 32);
  Result<> connected = co_await session->connect();
  if (!connected) co_return std::unexpected(connected.error().within(session->shown_name_));
  session->keeper_->spawn(session->keep_connected());
  session->keeper_->spawn(session->watch_address());
  co_return std::move(session);
}

std::unexpected<Error> IscsiSession::closed() const {
  return fail_device(ESHUTDOWN, "{}: the device is closed", shown_name_);
}

void IscsiSession::report_delay(Time began, std::string_view what, const std::string& reason) {
  const Time now = executor_.now();
  if (now < began + kQuietRetries || now < next_report_) return;
  next_report_ = now + kBetweenReports;
  on_delay(fmt::format("{}: still retrying {} after {} s: {}", shown_name_, what, (now - began) / 1s, reason));
}

Task<Result<std::string>> IscsiSession::resolve_portal() {
  auto portal = std::make_shared<Result<std::string>>();
  co_await helper_.run([portal, host = target_.host, port = target_.port] { *portal = look_up(host, port); });
  co_return std::move(*portal);
}

Task<Result<>> IscsiSession::connect() {
  CO_TRY(std::string portal, co_await resolve_portal());
  CO_TRY(auto connection, co_await IscsiConnection::connect(loop_, identity_, std::move(portal), target_.timeout));
  CO_TRY_VOID(co_await examine(*connection));
  connection_ = std::move(connection);
  starts_ = std::make_shared<Semaphore>(executor_, 1);
  ++connections_;
  changed_.notify_all();
  co_return Result<>{};
}

/// Makes sure of what is at the other end before anything is read or written there.
Task<Result<>> IscsiSession::examine(IscsiConnection& connection) {
  CO_TRY(std::vector<std::byte> data, co_await query_on(connection, scsi::inquiry(scsi::kInquiryBytes)));
  CO_TRY(scsi::Inquiry inquiry, scsi::decode_inquiry(data));
  if (inquiry.qualifier != 0) co_return fail_device(ENXIO, "the target has no LUN {}", target_.lun);
  if (inquiry.device_type != 0)
    co_return fail_device(ENOTBLK, "LUN {} is not a disk but a device of type {}", target_.lun, inquiry.device_type);
  bool power_on = std::exchange(power_on_seen_, false);
  CO_TRY_VOID(co_await await_ready(connection, power_on));
  CO_TRY_VOID(co_await identify(connection));
  co_await look_for_power_loss(connection, power_on);
  CO_TRY_VOID(co_await restore_own_registration(connection));
  co_await make_power_witness(connection);
  co_return Result<>{};
}

/// Takes in the unit attentions that a new nexus finds, and waits for a disk that is starting up.
Task<Result<>> IscsiSession::await_ready(IscsiConnection& connection, bool& power_on) {
  const Time began = executor_.now();
  const Time give_up = began + target_.timeout;
  int attentions = 0;
  for (;;) {
    IscsiConnection::Answer answer = co_await connection.perform(scsi::test_unit_ready(), {});
    if (!answer.answered) co_return fail_device(ECONNABORTED, "{}", connection.reason());
    const scsi::Outcome& outcome = answer.outcome;
    if (outcome.status == Status::good || outcome.status == Status::reservation_conflict) co_return Result<>{};
    if (outcome.sense.key == scsi::kUnitAttention && ++attentions < kMostAttentions) {
      power_on |= scsi::is_power_on_attention(outcome.sense);
      continue;
    }
    bool passing = outcome.status == Status::busy || outcome.status == Status::task_set_full ||
                   outcome.sense.key == scsi::kNotReady;
    if (!passing || executor_.now() > give_up) co_return refused(scsi::test_unit_ready(), outcome);
    report_delay(began, scsi::test_unit_ready().name, scsi::describe(outcome));
    co_await executor_.sleep_for(kBusyPause);
  }
}

/// Empty where the logical unit has no such page. A refusal by one that had the page fails only this login.
Task<Result<std::vector<std::byte>>> IscsiSession::read_unit_names(IscsiConnection& connection) {
  for (std::size_t room = scsi::kIdentificationBytes;;) {
    const auto ask = scsi::inquiry_page(scsi::kIdentificationPage, static_cast<std::uint16_t>(room));
    auto page = co_await query_on(connection, ask);
    if (!page && page.error().code() == EOPNOTSUPP && unit_names_.empty()) co_return std::vector<std::byte>{};
    if (!page) co_return page;
    CO_TRY(const std::size_t needed, scsi::identification_bytes(*page));
    if (needed <= room || needed > std::numeric_limits<std::uint16_t>::max()) co_return scsi::decode_unit_names(*page);
    room = needed;
  }
}

/// The kernel falls back in the same way (sd_read_capacity() in drivers/scsi/sd.c, Linux 6.1).
Task<Result<scsi::Capacity>> IscsiSession::read_capacity_on(IscsiConnection& connection) {
  const auto wide = co_await query_on(connection, scsi::read_capacity());
  if (wide) co_return scsi::decode_capacity(*wide);
  if (wide.error().code() != EOPNOTSUPP) co_return std::unexpected(wide.error());
  CO_TRY(const std::vector<std::byte> data, co_await query_on(connection, scsi::read_short_capacity()));
  co_return scsi::decode_short_capacity(data);
}

Task<Result<>> IscsiSession::identify(IscsiConnection& connection) {
  CO_TRY(scsi::Capacity capacity, co_await read_capacity_on(connection));
  CO_TRY(std::vector<std::byte> names, co_await read_unit_names(connection));
  if (!capacity_) {
    capacity_ = capacity;
    unit_names_ = std::move(names);
  } else if (capacity.blocks < capacity_->blocks || capacity.block_bytes != capacity_->block_bytes ||
             names != unit_names_) {
    wrong_disk_ = true;
    co_return fail_device(EIO, "the LUN is now a different disk ({} blocks of {} bytes)", capacity.blocks,
                          capacity.block_bytes);
  }
  co_return Result<>{};
}

Task<void> IscsiSession::look_for_power_loss(IscsiConnection& connection, bool power_on) {
  auto keys = co_await read_keys_on(connection);
  if (power_on && connections_ > 0 && !(keys && witness_.vouches_for(*keys))) write_cache_.note_loss();
  if (keys) witness_.generation = keys->generation;
}

Task<Result<>> IscsiSession::restore_own_registration(IscsiConnection& connection) {
  if (own_key_.value == 0 || connections_ == 0) co_return Result<>{};
  FreshConnection transport(connection, shown_name_);
  BackingOff backing_off(executor_, transport, nexus() + connections_);
  ScsiReservations reservations(executor_, backing_off);
  CO_TRY_VOID(co_await restore_registration(reservations, own_key_, own_key_persists_));
  CO_TRY(RegisteredKeys keys, co_await read_keys_on(connection));
  witness_.generation = keys.generation;
  co_return Result<>{};
}

/// Where no nexus has registered since the disk's power on, a registration that comes and goes moves the generation off
/// 0, so that a later power on can be told from a lost connection. Does what it can.
Task<void> IscsiSession::make_power_witness(IscsiConnection& connection) {
  if (!writes_ || witness_.generation != 0) co_return;
  FreshConnection transport(connection, shown_name_);
  ScsiReservations reservations(executor_, transport);
  const ReservationKey passing(0x434F5252414C0001u + (std::uint64_t{identity_.session_qualifier} << 1));
  Result<> entered = co_await reservations.register_key({}, passing, false);
  if (!entered) co_return;
  [[maybe_unused]] Result<> left = co_await reservations.register_key(passing, {}, false);
  if (auto keys = co_await reservations.read_keys()) witness_.generation = keys->generation;
}

Task<Result<std::vector<std::byte>>> IscsiSession::query_on(IscsiConnection& connection, scsi::Command command) {
  for (int attentions = 0, refusals = 0;; ++attentions) {
    IscsiData data = IscsiData::of(std::vector<std::byte>(command.length_bytes));
    IscsiConnection::Answer answer = co_await connection.perform(command, data);
    if (!answer.answered) co_return fail_device(ECONNABORTED, "{}", connection.reason());
    if (answer.outcome.status == Status::good) co_return what_came(data, answer.outcome);
    if (scsi::is_unexplained_refusal(command, answer.outcome) && ++refusals < scsi::kUnexplainedAttempts) continue;
    if (answer.outcome.sense.key != scsi::kUnitAttention || attentions >= kMostAttentions)
      co_return refused(command, answer.outcome);
  }
}

Task<Result<RegisteredKeys>> IscsiSession::read_keys_on(IscsiConnection& connection) {
  using namespace reservation_format;
  constexpr auto kBytes = static_cast<std::uint16_t>(key_list_bytes(1024));
  CO_TRY(std::vector<std::byte> data, co_await query_on(connection, reserve_in(Query::read_keys, kBytes)));
  CO_TRY(KeyList list, decode_keys(data));
  co_return std::move(list.registered);
}

Task<void> IscsiSession::keep_connected() {
  for (;;) {
    co_await connection_->broken().wait();
    down_since_ = executor_.now();
    last_error_ = Error(ECONNABORTED, connection_->reason(), ErrorKind::device);
    connection_.reset();
    changed_.notify_all();
    for (Duration pause = kFirstPause; !closing_ && !wrong_disk_; pause = std::min(2 * pause, kLongestPause)) {
      Result<> connected = co_await connect();
      if (connected) break;
      last_error_ = connected.error();
      report_delay(down_since_, "the login", last_error_.describe());
      [[maybe_unused]] bool notified = co_await changed_.wait_until(executor_.now() + pause);
    }
    if (!connection_) break;
  }
  changed_.notify_all();
}

/// TCP does not notice that its local address was removed, and retransmits until it times out.
Task<void> IscsiSession::watch_address() {
  for (;;) {
    co_await executor_.sleep_for(kAddressCheck);
    const std::optional<sockaddr_storage> local =
        connection_ ? connection_->address_if_stalled(kAddressCheck) : std::nullopt;
    if (!local) continue;
    const auto checked = connections_;
    const auto is_removed = std::make_shared<bool>();
    const auto check = [is_removed, address = *local] { *is_removed = is_removed_from_host(address); };
    co_await helper_.run(check);
    if (*is_removed && connection_ && connections_ == checked)
      connection_->give_up("this host no longer has the connection's address");
  }
}

Task<Result<IscsiConnection*>> IscsiSession::connected() {
  while (!connection_ || connection_->broken().is_set()) {
    if (closing_) co_return closed();
    // The keeper has yet to see that the connection broke; it runs within this turn.
    if (connection_) {
      co_await executor_.yield();
      continue;
    }
    bool waiting = !wrong_disk_ && executor_.now() < down_since_ + target_.recovery;
    if (!waiting) {
      co_return fail_device(wrong_disk_ ? ENODEV : ETIMEDOUT, "{}: the connection was lost and reconnecting failed: {}",
                            shown_name_, last_error_.describe());
    }
    [[maybe_unused]] bool notified = co_await changed_.wait_until(down_since_ + target_.recovery);
  }
  if (closing_) co_return closed();
  co_return connection_.get();
}

/// True where the command was not executed, or not to its end, and may be sent again.
bool IscsiSession::meet_obstacle(const scsi::Command& command, const scsi::Outcome& outcome) {
  if (on_sense && outcome.sense != scsi::Sense()) on_sense(command, outcome);
  if (outcome.status == Status::busy || outcome.status == Status::task_set_full ||
      outcome.status == Status::task_aborted)
    return true;
  if (outcome.status != Status::check_condition) return false;
  if (outcome.sense.key == scsi::kAbortedCommand || outcome.sense.key == scsi::kNotReady) return true;
  // NO SENSE, and a deferred RECOVERED ERROR, report no failure and no success of this command. The kernel repeats it
  // too (sd_done() in drivers/scsi/sd.c, and scsi_check_sense() in scsi_error.c).
  if (outcome.sense.key <= scsi::kRecoveredError) return true;
  if (outcome.sense.key != scsi::kUnitAttention) return false;
  if (!scsi::is_reservation_attention(outcome.sense)) ++attentions_;
  power_on_seen_ |= scsi::is_power_on_attention(outcome.sense);
  if (tells_of_aborted_commands(outcome.sense) && connection_)
    connection_->give_up(fmt::format("the logical unit was reset ({})", scsi::describe(outcome)));
  return true;
}

void IscsiSession::outlast_outages(Duration time) {
  if (target_.recovery != IscsiName().recovery && !extends_recovery_) return;
  extends_recovery_ = true;
  target_.recovery = std::max(IscsiName().recovery, time);
}

std::uint32_t IscsiSession::queue_depth() const {
  const std::int64_t risen = lowered_depth_ + ((executor_.recent() - lowered_at_) / 1s);
  return static_cast<std::uint32_t>(std::clamp<std::int64_t>(risen, 1, DeviceGeometry().queue_depth));
}

/// Once, when the connection takes one more.
Task<Result<IscsiConnection::Answer>> IscsiSession::send(scsi::Command command, IscsiData data) {
  CO_TRY_VOID(co_await connected());
  Start start(starts_);
  co_await start.of->acquire(1);
  start.given_back = 1;
  const std::optional<Gate::Pass> sent = sent_.enter();
  IscsiConnection::Answer answer;
  if (connection_ && start.of == starts_) answer = co_await connection_->perform(command, std::move(data));
  if (answer.answered) start.given_back = 2;
  if (answer.answered && (answer.outcome.status == Status::task_set_full || answer.outcome.status == Status::busy)) {
    // Half of what the target has taken leaves room for the heartbeats of all hosts.
    lowered_depth_ = std::min(queue_depth(), static_cast<std::uint32_t>(sent_.inside() / 2));
    lowered_at_ = executor_.recent();
  }
  co_return answer;
}

Task<Result<scsi::Outcome>> IscsiSession::perform(scsi::Command command, IscsiData data) {
  CO_TRY_VOID(co_await connected());
  const Time began = executor_.now();
  const Time give_up = began + target_.recovery + target_.timeout;
  for (int refusals = 0;;) {
    CO_TRY(IscsiConnection::Answer answer, co_await send(command, data));
    if (answer.answered && !meet_obstacle(command, answer.outcome)) co_return answer.outcome;
    if (answer.answered && scsi::is_unexplained_refusal(command, answer.outcome) &&
        ++refusals == scsi::kUnexplainedAttempts)
      co_return answer.outcome;
    if (executor_.now() > give_up) {
      co_return fail_device(ETIMEDOUT, "{}: {} did not succeed in time: {}", shown_name_, command.name,
                            answer.answered ? scsi::describe(answer.outcome) : "the connection broke repeatedly");
    }
    report_delay(began, command.name, answer.answered ? scsi::describe(answer.outcome) : "the connection broke");
    bool attention = answer.answered && answer.outcome.sense.key == scsi::kUnitAttention;
    if (answer.answered && !attention) co_await executor_.sleep_for(kBusyPause);
  }
}

Task<Result<std::vector<std::byte>>> IscsiSession::query(scsi::Command command) {
  IscsiData data = IscsiData::of(std::vector<std::byte>(command.length_bytes));
  CO_TRY(scsi::Outcome outcome, co_await perform(command, data));
  if (outcome.status != Status::good) co_return refused(command, outcome);
  co_return what_came(data, outcome);
}

Task<Result<scsi::Outcome>> IscsiSession::execute(scsi::Command command, std::span<std::byte> data) {
  CO_TRY(IscsiConnection * connection, co_await connected());
  CO_TRY(scsi::Outcome outcome, co_await execute_on(*connection, shown_name_, command, data));
  meet_obstacle(command, outcome);
  constexpr std::uint8_t kReserveOut = 0x5F;
  if (outcome.status == Status::good && command.cdb[0] == kReserveOut && data.size() >= 24)
    co_await note_change(command, ReservationKey(scsi::get_big(data, 8, 8)), data[20] != std::byte{0});
  co_return outcome;
}

/// A change of the registrations that this nexus has made, as evidence for later.
Task<void> IscsiSession::note_change(scsi::Command command, ReservationKey new_key, bool persists) {
  using namespace reservation_format;
  auto action = static_cast<Action>(command.cdb[1] & 0x1F);
  if (action == Action::clear) own_key_ = {};
  if (action == Action::register_key || action == Action::register_and_ignore) {
    own_key_ = new_key;
    own_key_persists_ = persists;
  }
  witness_.own_key = own_key_persists_ ? ReservationKey() : own_key_;
  auto data = co_await query(reserve_in(Query::read_keys, static_cast<std::uint16_t>(key_list_bytes(0))));
  if (!data) co_return;
  if (auto list = decode_keys(*data)) witness_.generation = list->registered.generation;
}

/// Another command of this nexus may be told of the reset first, which breaks the connection before the reset itself is
/// answered. Once more does no harm.
Task<Result<>> IscsiSession::reset_logical_unit() {
  const Time give_up = executor_.now() + target_.recovery + target_.timeout;
  Result<> reset = fail(ECONNABORTED);
  while (!reset && reset.error().code() == ECONNABORTED && executor_.now() < give_up) {
    CO_TRY(IscsiConnection * connection, co_await connected());
    reset = co_await connection->reset_logical_unit();
  }
  // What this nexus had in flight is aborted as well, and mostly goes unanswered.
  if (reset && connection_) connection_->give_up("the logical unit was reset");
  if (!reset) co_return std::unexpected(reset.error().within(shown_name_));
  co_return Result<>{};
}

Task<void> IscsiSession::close() {
  closing_ = true;
  if (connection_) connection_->begin_logout();
  for (Time give_up = executor_.now() + kLogoutTime; connection_ && executor_.now() < give_up;) [[maybe_unused]]
    bool notified = co_await changed_.wait_until(give_up);
  keeper_.reset();
  connection_.reset();
}

}  // namespace corral
