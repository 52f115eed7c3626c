#!/usr/bin/env python3
"""Runs a program in a private mount namespace, without the FUSE mounts of other tests.

    own_mounts.py [--keep DIRECTORY] PROGRAM [ARGUMENT ...]

A new namespace has a copy of every mount, and a copy keeps the mount process alive after umount. Without this script, a
program that merely runs beside another test would block that test."""

import os
import sys

import support

CLONE_NEWNS = 0x20000
MS_REC, MS_PRIVATE = 0x4000, 0x40000
MNT_DETACH = 2


def main():
    program, keep = sys.argv[1:], None
    if program[0] == "--keep":
        keep, program = os.fsencode(os.path.realpath(program[1])), program[2:]
    support.system_call("unshare", CLONE_NEWNS)
    support.system_call("mount", None, b"/", None, MS_REC | MS_PRIVATE, None)
    # Nested mounts are unmounted first.
    for mount_point in reversed(list(support.fuse_mounts())):
        if mount_point != keep:
            support.system_call("umount2", mount_point, MNT_DETACH)
    os.execvp(program[0], program)


main()
