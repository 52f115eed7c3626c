#!/usr/bin/env python3
"""A single-node mount follows each file's size and pages as a cluster mount does, although a close sends no FLUSH."""

import collections
import concurrent.futures
import fcntl
import mmap
import os
import struct
import termios

import support
from sharing import kill_before_the_write_is_read

PAGE = mmap.PAGESIZE


def i_size(descriptor):
    return struct.unpack("i", fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)))[0]


class SingleNodeFiles(support.MountedTest):
    def requests(self):
        return collections.Counter(self.volume.statistics()["requests"])

    def test_stat_shows_only_what_can_be_mapped(self):
        data, count = bytes(8 << 20), 8
        with open(self.write("file"), "rb") as reader, open(self.path("file"), "ab", buffering=0) as writer:
            with concurrent.futures.ThreadPoolExecutor(1) as pool:
                growing = pool.submit(lambda: [writer.write(data) for _ in range(count)])
                while not growing.done():
                    self.assertLessEqual(os.fstat(reader.fileno()).st_size, i_size(reader))
                growing.result()
            self.assertEqual(os.fstat(reader.fileno()).st_size, count * len(data))

    def test_a_copy_spares_the_stores_through_its_own_descriptor(self):
        with open(self.write("source", b"c"), "rb") as source, open(self.write("file", bytes(PAGE)), "r+b") as file, \
                mmap.mmap(file.fileno(), 0) as mapping, concurrent.futures.ThreadPoolExecutor(1) as pool:
            counter, stored = memoryview(mapping).cast("Q"), 0
            copying = pool.submit(
                lambda: [os.copy_file_range(source.fileno(), file.fileno(), 1, 0, 1000) for _ in range(200)])
            with counter:
                while not copying.done():
                    self.assertEqual(counter[0], stored)
                    counter[0] = stored = stored + 1
            self.assertEqual(copying.result(), [1] * 200)

    def test_a_later_open_sees_nothing_of_an_unsent_write(self):
        with open(self.write("file", bytes(2 * PAGE)), "r+b", buffering=0) as file, \
                mmap.mmap(file.fileno(), 0) as mapping:
            # The kernel itself drops the page unless it is mapped.
            self.assertEqual(mapping[PAGE], 0)
            # Only the first write asks for the file's capabilities.
            file.write(b"x")
            kill_before_the_write_is_read(self.volume.server(), file.fileno())
            # Without O_NOATIME the open would drop the pages for the sake of the access time.
            with open(os.open(self.path("file"), os.O_RDONLY | os.O_NOATIME), "rb") as reader:
                self.assertEqual(reader.read(), b"x" + bytes(2 * PAGE - 1))

    def test_an_earlier_mapping_sees_nothing_of_an_unsent_write(self):
        with open(self.write("file", bytes(2 * PAGE)), "r+b") as reader, mmap.mmap(reader.fileno(), 0) as mapping, \
                open(self.path("file"), "r+b", buffering=0) as writer:
            self.assertEqual(mapping[PAGE], 0)
            writer.write(b"x")
            kill_before_the_write_is_read(self.volume.server(), writer.fileno())
            self.assertEqual(mapping[:], b"x" + bytes(2 * PAGE - 1))

    def test_a_mount_is_free_before_the_last_close(self):
        """A descriptor of the server's would let umount(2) return before the volume is written."""
        with open(self.write("file", bytes(PAGE)), "r+b", buffering=0) as file, mmap.mmap(file.fileno(), 0) as mapping:
            for number in range(1, 3):
                mapping[0] = number
                before = self.requests()["OPEN"]
                # The server opens the file to write the store back first. A file that it had kept would need no OPEN.
                os.utime(file.fileno(), (1, 1))
                self.assertEqual(self.requests()["OPEN"] - before, 1)

    def test_ordinary_work_needs_no_further_request(self):
        before = self.requests()
        for number in range(20):
            self.write(str(number), bytes(3 * PAGE))
            self.assertEqual(os.stat(self.path(str(number))).st_size, 3 * PAGE)
        sent = self.requests() - before
        self.assertEqual([sent[name] for name in ("CREATE", "OPEN", "SETATTR", "LOOKUP")], [20, 0, 0, 20])
        before = self.requests()
        for number in range(20):
            descriptor = os.open(self.path(str(number)), os.O_RDONLY)
            self.assertEqual(os.fstat(descriptor).st_size, len(os.read(descriptor, 3 * PAGE)))
            os.close(descriptor)
        sent = self.requests() - before
        self.assertEqual([sent[name] for name in ("OPEN", "GETATTR", "LOOKUP")], [20, 0, 0])
        for number in range(20):
            os.stat(self.path(str(number)))
        before = self.requests()
        for number in range(20):
            os.stat(self.path(str(number)))
        self.assertLessEqual((self.requests() - before).keys(), {"RELEASE"})


if __name__ == "__main__":
    support.main()
