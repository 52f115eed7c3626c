/// Messages for operators: one event, one line. The core writes to a LogSink that it is given; no globals.
#pragma once

#include <chrono>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include <fmt/format.h>

namespace corral {

enum class LogLevel { debug, info, warning, error };

/// Where log lines go. Lives longer than every Logger that names it.
class LogSink {
 public:
  virtual ~LogSink() = default;
  virtual bool enabled(LogLevel level) const = 0;
  virtual void write(LogLevel level, std::string_view line) = 0;
  /// Before an exit or exec: blocks until all lines are written. Returns false after `limit`.
  virtual bool flush(std::chrono::milliseconds /*limit*/) { return true; }
  virtual std::uint64_t dropped_lines() const { return 0; }
};

/// A sink with a prefix that names the source of the lines, e.g. "fsid=my-cluster:storage.0: ".
class Logger {
 public:
  explicit Logger(LogSink& sink, std::string prefix = {}) : sink_(&sink), prefix_(std::move(prefix)) {}

  LogSink& sink() const { return *sink_; }
  /// The same sink with `more` added to the prefix.
  Logger with(std::string_view more) const { return Logger(*sink_, prefix_ + std::string(more)); }

  template <class... Args>
  void debug(fmt::format_string<Args...> format, Args&&... args) const {
    write(LogLevel::debug, format, std::forward<Args>(args)...);
  }
  template <class... Args>
  void info(fmt::format_string<Args...> format, Args&&... args) const {
    write(LogLevel::info, format, std::forward<Args>(args)...);
  }
  template <class... Args>
  void warning(fmt::format_string<Args...> format, Args&&... args) const {
    write(LogLevel::warning, format, std::forward<Args>(args)...);
  }
  template <class... Args>
  void error(fmt::format_string<Args...> format, Args&&... args) const {
    write(LogLevel::error, format, std::forward<Args>(args)...);
  }

 private:
  template <class... Args>
  void write(LogLevel level, fmt::format_string<Args...> format, Args&&... args) const {
    if (sink_->enabled(level)) write_formatted(level, format, fmt::make_format_args(args...));
  }
  void write_formatted(LogLevel level, fmt::string_view format, fmt::format_args args) const;

  LogSink* sink_;
  std::string prefix_;
};

/// Production sink: stderr and, for a daemon, syslog; through spdlog.
class SystemLogSink final : public LogSink {
 public:
  /// `program` names the lines' sender; with `to_syslog` they also go to syslog, with `to_stderr` to stderr.
  /// Where both are, stderr gets what goes well only when asked for more than usual.
  SystemLogSink(std::string program, LogLevel lowest, bool to_stderr, bool to_syslog);
  ~SystemLogSink() override;
  bool enabled(LogLevel level) const override { return level >= lowest_; }
  void write(LogLevel level, std::string_view line) override;

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
  LogLevel lowest_;
};

/// Drops everything; for tools that print results themselves and for tests.
class NullLogSink final : public LogSink {
 public:
  bool enabled(LogLevel) const override { return false; }
  void write(LogLevel, std::string_view) override {}
};

}  // namespace corral
