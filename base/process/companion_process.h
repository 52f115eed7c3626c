/// A forked helper process that outlives its parent, or keeps running while the parent is stopped.
#pragma once

namespace corral {

/// Call this first in the child. It sets the process name and closes inherited descriptors, because other processes may
/// be waiting for EOF on a pipe. The child survives terminal signals and a service stop that kill the parent. Only
/// `descriptor` stays open, and the function returns its new number.
int become_companion(const char* name, int descriptor);

/// Call this first in main(). A caller may have closed a standard stream, and the next file would then get its number.
/// Reads and writes of such a stream still fail.
void reserve_standard_streams();

/// Points standard input, output and error to /dev/null.
void silence_standard_streams();

/// close_range(2), also where a seccomp filter refuses that call. If /proc is missing too, descriptors beyond 2^20 or
/// the hard limit stay open. It allocates nothing, so a child of fork(2) or vfork(2) may call it.
void close_descriptors(unsigned first, unsigned last);

}  // namespace corral
