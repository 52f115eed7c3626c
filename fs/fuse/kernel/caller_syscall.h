/// Inspects the calling thread's system call for details that the FUSE request omits.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <span>
#include <string_view>

namespace corral {

/// Whether the thread waits in fcntl(2) for an open file description lock (F_OFD_SETLKW). Reads /proc/THREAD/syscall.
/// Also returns false if that file is unavailable (another PID namespace, or a kernel without it).
bool waits_for_open_file_lock(std::uint32_t thread);

/// The same check on a line of that file: the system call number, then the arguments in hexadecimal (proc(5)).
bool is_wait_for_open_file_lock(std::string_view line);

/// Whether the thread sleeps interruptibly or is stopped, and not in a wait for FUSE. No such wait lies between a reply
/// and the start of its dentry timeout (fuse_lookup(), create_new_entry()). Returns false if /proc does not tell. It
/// may wait for an exec(2) that is just starting, so the event loop must not call it.
bool sleeps_outside_fuse(std::uint32_t thread);

/// The same check on the contents of /proc/THREAD/wchan and /proc/THREAD/syscall. The second may be unreadable.
bool is_wait_outside_fuse(std::string_view function, std::string_view call);

/// Reads four bytes of the process's memory. Returns nullopt if the address is unmapped or inaccessible.
std::optional<std::uint32_t> read_memory(std::uint32_t thread, std::uint64_t address);

/// The thread waits for a WRITE of `length` bytes at `offset`. This fills `bytes` with what the thread's own buffer has
/// for the file from offset `from` on. Returns false unless the call is write(2) or pwrite(2), and this process may
/// trace the thread. It may wait for a page fault, so the event loop must not call it.
bool read_write_source(std::uint32_t thread, std::uint64_t offset, std::uint64_t length, std::uint64_t from,
                       std::span<std::byte> bytes);

/// The CPU time that the thread has used. Empty if it sleeps or has exited, or if /proc does not show it.
std::optional<std::chrono::nanoseconds> cpu_time_if_runnable(std::uint32_t thread);

}  // namespace corral
