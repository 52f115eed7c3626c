"""Makes system calls fail in this process and all its descendants."""

import ctypes
import os
import struct

PR_SET_SECCOMP, SECCOMP_MODE_FILTER = 22, 2
PR_SET_NO_NEW_PRIVS = 38
SECCOMP_RET_KILL_PROCESS, SECCOMP_RET_ERRNO, SECCOMP_RET_ALLOW = 0x80000000, 0x00050000, 0x7FFF0000
# Instructions of linux/bpf_common.h: load a word, skip unless equal, return.
LOAD, SKIP_UNLESS, RETURN = 0x20, 0x15, 0x06


class Program(ctypes.Structure):
    _fields_ = [("length", ctypes.c_ushort), ("instructions", ctypes.c_char_p)]


def instruction(operation: int, value: int, skip: int = 0) -> bytes:
    return struct.pack("=HBBI", operation, 0, skip, value)


def install(actions: dict[int, int]) -> None:
    """Takes the action for each system call number. All other calls are allowed."""
    instructions = [instruction(LOAD, 0)]  # the number of the system call
    for call, action in actions.items():
        instructions += [instruction(SKIP_UNLESS, call, 1), instruction(RETURN, action)]
    instructions.append(instruction(RETURN, SECCOMP_RET_ALLOW))
    program = Program(len(instructions), b"".join(instructions))
    libc = ctypes.CDLL(None, use_errno=True)
    if os.geteuid() != 0:  # the kernel refuses an unprivileged filter without this
        libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    if libc.prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.byref(program), 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "cannot set a seccomp filter")
