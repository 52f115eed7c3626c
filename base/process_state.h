/// Reads the state of a process or thread from /proc.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

namespace corral {

/// The text of /proc/ID/status, or empty if there is no such process.
std::string process_status(const std::string& process);
/// The fields of /proc/ID/stat from the state on (field 3 in proc_pid_stat(5)), or empty if there is no such process.
std::vector<std::string> process_stat(const std::string& process);
/// Parses the text of that file. The parenthesised name may itself contain parentheses and newlines.
std::vector<std::string> fields_of_stat(const std::string& stat);

/// Indices into those fields.
namespace process_field {
constexpr std::size_t kState = 0;
constexpr std::size_t kParent = 1;
constexpr std::size_t kFlags = 6;
constexpr std::size_t kStarted = 19;  ///< start time, which detects PID reuse
constexpr std::size_t kLastCpu = 36;  ///< the CPU it last ran on
constexpr std::size_t kRealTimePriority = 37;
}  // namespace process_field

/// Returns 0 if there is no such thread.
std::uint32_t process_of_thread(std::uint32_t thread);

/// False as soon as the process is killed, even while the kernel is still tearing it down. That can take long for a
/// FUSE server.
bool is_alive(const std::string& process);

/// True if the process has a fatal signal pending.
bool is_being_killed(const std::string& process);
/// The same test on the text of /proc/ID/status.
bool shows_fatal_signal(const std::string& status);

/// True if the process is exiting (PF_EXITING).
bool is_ending(const std::string& process);
/// The same test on the text of /proc/ID/stat.
bool shows_exiting(const std::string& stat);

}  // namespace corral
