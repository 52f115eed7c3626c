/// What the kernel tells in /proc of any process or thread, by its number.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

namespace corral {

/// The text of /proc/ID/status. Empty where there is no such process.
std::string process_status(const std::string& process);
/// The fields of /proc/ID/stat from the state on (proc_pid_stat(5): field 3), which follows the name. Empty where there
/// is no such process.
std::vector<std::string> process_stat(const std::string& process);
/// The same of that file's text. The name stands in parentheses, and may contain anything, these and line ends too.
std::vector<std::string> fields_of_stat(const std::string& stat);

/// Which of them is what.
namespace process_field {
constexpr std::size_t kState = 0;
constexpr std::size_t kParent = 1;
constexpr std::size_t kFlags = 6;
constexpr std::size_t kStarted = 19;    ///< tells a process from a later one with its number
constexpr std::size_t kProcessor = 36;  ///< on which it ran last
constexpr std::size_t kRealTimePriority = 37;
}  // namespace process_field

/// 0 where there is no such thread.
std::uint32_t process_of_thread(std::uint32_t thread);

/// False from the moment that the process was killed, although it is still seen for as long as the kernel takes its
/// belongings apart: for a process that serves a mount this may be long.
bool is_alive(const std::string& process);

/// True if the process has a signal that ends it.
bool is_being_killed(const std::string& process);
/// The same of the text of /proc/ID/status.
bool tells_of_killing(const std::string& status);

/// True if the process is at its end, and has the kernel take its belongings apart.
bool is_ending(const std::string& process);
/// The same of the text of /proc/ID/stat.
bool tells_of_ending(const std::string& stat);

}  // namespace corral
