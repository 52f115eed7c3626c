#!/usr/bin/env python3
"""on_access_scanner.py DIRECTORY THREADS: acts as a virus scanner does. It reads each file and directory of that
filesystem before it allows an open (fanotify(7)), and prints a line when it has begun."""

import contextlib
import ctypes
import os
import struct
import sys
import threading

from support import system_call

FAN_CLASS_CONTENT = 0x4
FAN_MARK_ADD, FAN_MARK_FILESYSTEM = 0x1, 0x100
FAN_OPEN_PERM, FAN_ONDIR = 0x10000, 0x40000000
FAN_ALLOW = 0x1
AT_FDCWD = -100
EVENT = struct.Struct("16xi4x")


def scan(group):
    while True:
        # The kernel opens the file during the read, and denies the application's open if that fails.
        with contextlib.suppress(OSError):
            file, = EVENT.unpack(os.read(group, EVENT.size))
            with contextlib.suppress(OSError):
                os.pread(file, 1 << 20, 0)
            os.write(group, struct.pack("iI", file, FAN_ALLOW))
            os.close(file)


def main(directory, threads):
    group = system_call("fanotify_init", FAN_CLASS_CONTENT, os.O_RDONLY)
    system_call("fanotify_mark", group, FAN_MARK_ADD | FAN_MARK_FILESYSTEM, ctypes.c_uint64(FAN_OPEN_PERM | FAN_ONDIR),
                AT_FDCWD, os.fsencode(directory))
    for _ in range(int(threads)):
        threading.Thread(target=scan, args=(group,)).start()
    print("scanning", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
