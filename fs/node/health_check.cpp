#include "fs/node/health_check.h"

#include <algorithm>

#include "base/parse_number.h"

namespace corral {

namespace {
constexpr std::uint8_t kSound = 100;

std::string first_line(const std::string& text) {
  return text.substr(0, text.find('\n'));
}
}  // namespace

std::optional<std::uint8_t> health_of(const ProgramRun& run) {
  if (run.exit_status != 0) return std::nullopt;
  const auto score = parse_number<std::uint8_t>(first_line(run.output));
  return score && *score <= kSound ? *score : kSound;
}

HealthCheck::HealthCheck(Executor& executor, ProgramRunner& programs, cluster::HealthSettings settings,
                         std::function<void(std::uint8_t)> tell, Logger log)
    : executor_(executor),
      programs_(programs),
      settings_(std::move(settings)),
      tell_(std::move(tell)),
      log_(std::move(log)) {}

Task<void> HealthCheck::run() {
  for (;;) {
    const Time next = executor_.now() + std::chrono::seconds(settings_.interval_s);
    changed_.reset();
    if (settings_.program.empty()) {
      co_await changed_.wait();
    } else {
      co_await run_once();
      static_cast<void>(co_await changed_.wait_until(next));
    }
  }
}

void HealthCheck::set_settings(const cluster::HealthSettings& settings) {
  if (settings == settings_) return;
  if (settings.program != settings_.program) {
    failures_ = 0;
    change(kSound, "it is no longer the health program");
  }
  settings_ = settings;
  changed_.set();
}

Task<void> HealthCheck::run_once() {
  const auto ended = co_await programs_.run(settings_.program, "", std::chrono::seconds(settings_.interval_s), {});
  if (changed_.is_set()) co_return;
  if (!ended) {
    failed(ended.error().describe());
  } else if (const std::optional<std::uint8_t> health = health_of(*ended)) {
    failures_ = 0;
    change(*health, "it succeeded");
  } else {
    failed(fmt::format("exit status {}{}{}", ended->exit_status, ended->output.empty() ? "" : ": ",
                       first_line(ended->output)));
  }
}

void HealthCheck::failed(const std::string& why) {
  failures_ = std::min<std::uint32_t>(failures_ + 1, settings_.failures);
  if (failures_ == settings_.failures) change(0, fmt::format("{} failures in a row: {}", failures_, why));
}

void HealthCheck::change(std::uint8_t health, const std::string& why) {
  if (health == health_) return;
  health_ = health;
  const std::string text =
      fmt::format("health of this node: {} of 100, according to {}: {}", health, settings_.program, why);
  if (health == 0) {
    log_.warning("{}; in a network partition, healthy nodes will continue without it", text);
  } else {
    log_.info("{}", text);
  }
  tell_(health);
}

}  // namespace corral
