#!/usr/bin/python3
"""An NFSv4.0 client made of libnfs, for the client host. It reads one command per line, and prints one result per line:

    open NAME ADDRESS EXPORT PATH   creates the file if needed, and prints its handle
    lock NAME, unlock NAME          print "done", or the error
    write NAME TEXT                 appends
    size NAME, close NAME
    list NAME                       prints the names in the export"""

import ctypes
import os
import sys

LIBRARY = ctypes.CDLL("libnfs.so.13")
LIBRARY.nfs_init_context.restype = ctypes.c_void_p
LIBRARY.nfs_get_error.restype = ctypes.c_char_p
# enum nfs4_lock_op
TRY_LOCK, UNLOCK = 1, 2


class Handle(ctypes.Structure):
    _fields_ = [("length", ctypes.c_int), ("bytes", ctypes.c_void_p)]


class Entry(ctypes.Structure):
    _fields_ = [("next", ctypes.c_void_p), ("name", ctypes.c_char_p)]


LIBRARY.nfs_get_fh.restype = ctypes.POINTER(Handle)
LIBRARY.nfs_readdir.restype = ctypes.POINTER(Entry)


class File:
    """Each has its own connection and client ID."""

    def __init__(self, name, address, export, path):
        self.context = ctypes.c_void_p(LIBRARY.nfs_init_context())
        self.file = ctypes.c_void_p()
        self.call("nfs_set_version", 4)
        LIBRARY.nfs_set_dircache(self.context, 0)
        LIBRARY.nfs4_set_client_name(self.context, f"{name}-{os.getpid()}".encode())
        self.call("nfs_mount", address.encode(), export.encode())
        try:
            self.call("nfs_open", path.encode(), os.O_RDWR, ctypes.byref(self.file))
        except OSError:
            self.call("nfs_open2", path.encode(), os.O_RDWR | os.O_CREAT, 0o666, ctypes.byref(self.file))

    def call(self, function, *arguments):
        if getattr(LIBRARY, function)(self.context, *arguments) < 0:
            raise OSError(LIBRARY.nfs_get_error(self.context).decode())
        return "done"

    def handle(self):
        handle = LIBRARY.nfs_get_fh(self.file).contents
        return ctypes.string_at(handle.bytes, handle.length).hex()

    def lock(self):
        return self.call("nfs_lockf", self.file, TRY_LOCK, ctypes.c_uint64(1))

    def unlock(self):
        return self.call("nfs_lockf", self.file, UNLOCK, ctypes.c_uint64(1))

    def size(self):
        status = (ctypes.c_uint64 * 32)()  # struct nfs_stat_64, in which nfs_size is the eighth field
        self.call("nfs_fstat64", self.file, status)
        return status[7]

    def write(self, text):
        self.call("nfs_pwrite", self.file, ctypes.c_uint64(self.size()), ctypes.c_uint64(len(text)), text.encode())
        return self.call("nfs_fsync", self.file)

    def list(self):
        directory, names = ctypes.c_void_p(), []
        self.call("nfs_opendir", b"/", ctypes.byref(directory))
        while entry := LIBRARY.nfs_readdir(self.context, directory):
            names.append(entry.contents.name.decode())
        LIBRARY.nfs_closedir(self.context, directory)
        return " ".join(names)

    def close(self):
        return self.call("nfs_close", self.file)


def main():
    files = {}
    for line in sys.stdin:
        command, name, *arguments = line.split()
        try:
            if command == "open":
                files[name] = File(name, *arguments)
                command, arguments = "handle", []
            print(getattr(files[name], command)(*arguments), flush=True)
        except OSError as error:
            print("error:", error, flush=True)


main()
