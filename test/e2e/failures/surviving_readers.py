#!/usr/bin/env python3
"""Files that stay open through a crash, and that another node resizes before the rejoin."""

import contextlib
import fcntl
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import support
from cluster import ClusterTest, read, write
from handover import process_of
from support import wait_until

BEFORE = b"a" * 5000
RESIZED = (b"", b"b" * 100, b"c" * 4999, b"d" * 5000, b"e" * 5001, b"f" * 20000)
ALL = 1 << 16


def sent(file):
    """sendfile(2) stops at i_size without a request."""
    with open(os.memfd_create("sent"), "rb") as copy:
        os.sendfile(copy.fileno(), file, 0, ALL)
        return os.pread(copy.fileno(), ALL, 0)


class Resized(ClusterTest):
    def reads(self, file, content):
        self.assertEqual(os.pread(file, ALL, 0), content)

    def reads_at_the_old_eof(self, file, content):
        self.assertEqual(os.pread(file, ALL, len(BEFORE)), content[len(BEFORE):])

    def reads_within_the_old_size(self, file, content):
        self.assertEqual(os.pread(file, 4500, 0), content[:4500])

    def seeks(self, file, content):
        self.assertEqual(os.lseek(file, 0, os.SEEK_END), len(content))

    def sends_after_fstat(self, file, content):
        self.assertEqual(os.fstat(file).st_size, len(content))
        self.assertEqual(sent(file), content)

    def sends_under_a_lock(self, file, content):
        fcntl.flock(file, fcntl.LOCK_SH)
        self.assertEqual(sent(file), content)

    def reopens_for_writing(self, file, content):
        with open(f"/proc/self/fd/{file}", "r+b", buffering=0) as writer:
            self.assertEqual(sent(writer.fileno()), content)

    def changes_the_mode(self, file, _):
        os.fchmod(file, 0o600)

    def truncates_to_the_same_size(self, file, content):
        os.truncate(f"/proc/self/fd/{file}", len(content))

    def begin(self, threads, call, *arguments):
        """Returns when the call waits for a reply, or for a lock that an earlier call holds."""
        caller = []

        def run():
            caller.append(threading.get_native_id())
            call(*arguments)

        def waits():
            place = read(f"/proc/self/task/{caller[0]}/stack") if caller else b""
            # A tail call can leave no FUSE function on the stack of a reader that waits for its page.
            return any(function in place for function in (b"fuse_", b"rwsem_down", b"folio_wait_bit"))

        result = threads.submit(run)
        wait_until(lambda: result.done() or waits(), f"{call.__name__} waits")
        return result

    def check(self, *groups):
        """Each group of calls gets a file for each new size. The calls begin after the resizing has returned."""
        one, two, _ = self.mount_all()
        with contextlib.ExitStack() as files, ThreadPoolExecutor(256) as threads:
            contents, calls = {}, []
            for group in groups:
                for content in RESIZED:
                    name = "+".join(call.__name__ for call in group) + f".{len(content)}"
                    contents[name] = content
                    write(two.path(name), BEFORE)
                    for call in group:
                        reader = files.enter_context(open(one.path(name), "rb", buffering=0))
                        self.assertEqual(reader.read(), BEFORE)
                        calls.append((name, call, reader.fileno()))
            with one.holding_the_rejoin():
                os.kill(process_of(one.root), signal.SIGKILL)
                wait_until(lambda: "the rejoin is held" in one.said(), "the successor waits", 60)
                for name, content in contents.items():
                    write(two.path(name), content)
                results = [self.begin(threads, call, file, contents[name]) for name, call, file in calls]
            for (name, call, _), result in zip(calls, results, strict=True):
                with self.subTest(file=name, call=call.__name__):
                    result.result(90)
            for name in contents:
                write(two.path(name), BEFORE)
            for name, _, file in calls:
                self.assertEqual(sent(file), BEFORE, name)
        self.umount_all()

    def test_a_waiting_call_finds_the_new_size(self):
        self.check([self.reads], [self.reads_at_the_old_eof], [self.reads_within_the_old_size], [self.seeks],
                   [self.sends_after_fstat], [self.sends_under_a_lock])

    def test_lseek_holds_the_inode_lock_beside_other_calls(self):
        self.check([self.seeks, self.reads_within_the_old_size, self.reads, self.sends_after_fstat],
                   [self.reopens_for_writing, self.seeks, self.sends_under_a_lock])

    def test_readers_beside_a_setattr(self):
        self.check([self.changes_the_mode, self.reads, self.seeks],
                   [self.truncates_to_the_same_size, self.reads_at_the_old_eof, self.seeks])


class ResizedWithDirectHandles(Resized):
    options = ("coherence=strict",)


if __name__ == "__main__":
    support.main()
