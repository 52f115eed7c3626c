#!/usr/bin/env python3
"""A mount point never shows the directory beneath it, from a crash until a successful mount or an explicit umount."""

import concurrent.futures
import errno
import os
import subprocess
import sys
import unittest

import support
from support import run, tool, wait_until

# Lists the directory as fast as it can, until its input ends. Prints the number of looks, and of those at the marker.
WATCHER = """
import os, select, sys
looks = bare = 0
while looks % 50 or not select.select([0], [], [], 0)[0]:
    try:
        bare += "bare" in os.listdir(sys.argv[1])
    except OSError:
        pass
    looks += 1
    if looks == 1:
        print(flush=True)
print(looks, bare)
"""
# mount.corral refuses these options after it has dealt with the dead mount, and before it opens the device.
REFUSED = ("-o", "lockproto=lock_nolock,oncrash=restart")


def is_locked(path):
    with open("/proc/locks") as locks:
        return any("FLOCK" in line and f":{os.stat(path).st_ino} " in line for line in locks)


class Remount(unittest.TestCase):
    def setUp(self):
        self.volume = support.Volume(size_mib=64)
        self.addCleanup(self.volume.remove)
        self.parent = os.path.join(self.volume.folder, "parent")
        os.mkdir(self.parent)
        run("mount", "-t", "tmpfs", "--make-private", "tmpfs", self.parent)
        self.addCleanup(run, "umount", "-l", self.parent)
        self.root = self.volume.root = os.path.join(self.parent, "mnt")
        os.makedirs(os.path.join(self.root, "bare"))

    def crash(self, *options, device=None):
        self.volume.mount(*options, device=device)
        run("sh", "-c", 'echo kept >"$0" && sync "$0"', os.path.join(self.root, "file"))
        self.kill()

    def kill(self):
        support.kill_node(self.volume.server())
        wait_until(lambda: not self.volume.processes(), "the mount process has exited")

    def watch(self, *prefix):
        watcher = subprocess.Popen([*prefix, sys.executable, "-c", WATCHER, self.root], stdin=subprocess.PIPE,
                                   stdout=subprocess.PIPE, text=True)
        self.addCleanup(watcher.wait)
        self.addCleanup(watcher.kill)
        assert watcher.stdout and watcher.stdout.readline()
        return watcher

    def assert_never_bare(self, watcher):
        looks, bare = map(int, watcher.communicate()[0].split())
        self.assertEqual(bare, 0, f"of {looks} looks")

    def mounts(self, columns="FSTYPE", place=None):
        return run("findmnt", "-rnCo", columns, "-M", place or self.root, check=False).stdout.splitlines()

    def assert_dead(self, root=None):
        root = root or self.root
        for call, path in ((os.listdir, root), (os.statvfs, root), (os.mkdir, os.path.join(root, "new"))):
            with self.assertRaises(OSError) as caught:
                call(path)  # type: ignore[operator]
            self.assertEqual(caught.exception.errno, errno.ENOTCONN)

    def test_bind_mounts_and_mounts_on_the_volume(self):
        device = run("losetup", "--find", "--show", self.volume.image).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", device)
        bound, inner = os.path.join(self.parent, "bound"), os.path.join(self.root, "inner")
        os.makedirs(os.path.join(bound, "bare"))
        self.volume.mount(device=device)
        os.mkdir(inner)
        run("sync", self.root)
        run("mount", "--bind", inner, bound)
        run("mount", "-t", "tmpfs", "tmpfs", inner)
        self.kill()
        said = self.volume.mount(device=device).stderr
        self.assertIn(f"{inner}: this mount goes with the dead one", said)
        self.assertIn(f"{bound}: this bind mount of the dead mount gives errors", said)
        self.assert_dead(bound)
        run("mount", "--bind", inner, bound)
        self.assertEqual(os.listdir(bound), [])
        run("umount", bound)
        self.volume.umount()

    def attempt_in_vain(self, *options, device=None, **how):
        done = run(*self.volume.mount_command(*options, device=device), check=False, **how)
        self.assertEqual(done.returncode, 32, done.stderr)
        self.assert_dead()
        return done.stderr

    def assert_back_and_unmount(self):
        self.assertEqual(os.listdir(self.root), ["file"])
        self.assertEqual(self.mounts(), ["fuseblk.corral"])
        self.volume.umount()
        self.assertEqual(os.listdir(self.root), ["bare"])

    def loop_device(self):
        device = run("losetup", "--find", "--show", self.volume.image).stdout.strip()
        self.addCleanup(run, "losetup", "-d", device)
        return device

    def check_parent(self):
        before = self.mounts("OPT-FIELDS", self.parent)
        self.crash("-o", "noexec")
        flags = self.mounts("VFS-OPTIONS,PROPAGATION")
        watcher = self.watch()
        for _ in range(2):
            self.assertNotIn("for a moment", self.attempt_in_vain(*REFUSED))
            self.assertEqual(self.mounts("FSTYPE,SOURCE"), [f"fuse.corral {self.volume.image}"])
        self.assertIn("replacing a dead mount", self.volume.mount("-o", "noexec").stderr)
        self.assert_never_bare(watcher)
        self.assertEqual(self.mounts("VFS-OPTIONS,PROPAGATION"), flags)
        self.assertEqual(self.mounts("OPT-FIELDS", self.parent), before)
        self.assert_back_and_unmount()

    def test_private_parent(self):
        self.check_parent()

    def test_shared_parent(self):
        run("mount", "--make-shared", self.parent)
        self.check_parent()

    def test_slave_parent(self):
        master = os.path.join(self.volume.folder, "mnt")
        run("mount", "--make-shared", self.parent)
        run("mount", "--bind", self.parent, master)
        self.addCleanup(run, "umount", master)
        run("mount", "--make-slave", self.parent)
        self.check_parent()

    def test_service_with_a_mount_namespace(self):
        """systemd gives one to every unit with PrivateTmp= or the like."""
        run("mount", "--make-shared", self.parent)
        self.crash()
        watcher = self.watch("unshare", "--mount", "--propagation", "slave")
        inside = f"/proc/{watcher.pid}/root{self.root}"
        self.attempt_in_vain(*REFUSED)
        self.assert_dead(inside)
        self.volume.mount()
        self.assertEqual(os.listdir(inside), ["file"])
        self.assert_never_bare(watcher)
        self.assert_back_and_unmount()

    def test_block_device_that_a_process_holds(self):
        device = self.loop_device()
        self.volume.mount(device=device)
        with open(os.path.join(self.root, "file"), "wb", buffering=0) as file:
            os.fsync(file.fileno())
        user = subprocess.Popen(["sleep", "600"], cwd=self.root)
        self.addCleanup(user.wait)
        self.addCleanup(user.kill)
        self.kill()
        self.assertIn("in use", self.attempt_in_vain(device=device))
        user.kill()
        user.wait()
        # The failed attempt has released the device.
        run(tool("corral"), "replay", device)
        self.assert_dead()
        self.volume.mount(device=device)
        self.assert_back_and_unmount()

    def test_failures_at_and_after_the_mount_call(self):
        self.crash()
        watcher = self.watch()
        library = os.path.join(os.environ["CORRAL_BUILD"], "test", "e2e", "libfailing-calls.so")
        for call, message in (("mount-fuseblk", "Invalid argument"), ("ancient-protocol", "protocol")):
            said = self.attempt_in_vain(env={**os.environ, "LD_PRELOAD": library, "CORRAL_FAILING": call})
            self.assertIn(message, said)
            self.assertEqual(self.mounts(), ["fuse.corral"])
        self.volume.mount()
        self.assert_never_bare(watcher)
        self.assert_back_and_unmount()

    def test_a_loop_device_that_is_about_to_detach(self):
        self.volume.mount()
        device = run("losetup", "-nO", "NAME", "-j", self.volume.image).stdout.strip()
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            with open(device, "rb"):
                self.kill()
                mounting = pool.submit(self.volume.mount)
                wait_until(lambda: mounting.done() or is_locked(self.volume.image), "the mount opens the image")
            mounting.result()
        run("umount", self.root)

    def test_remount_option(self):
        self.crash()
        self.attempt_in_vain("-o", "remount,ro")

    def test_unmount_after_a_failed_attempt(self):
        for command in (["umount"], [tool("corral"), "node", "leave"]):
            self.crash()
            self.attempt_in_vain(*REFUSED)
            self.assertIn("no process serves the mount", run(tool("corral"), "status", self.root, check=False).stdout)
            run(*command, self.root)
            self.assertEqual(os.listdir(self.root), ["bare"])

    def test_netdev_stays(self):
        """systemd would otherwise take the mount point for a local one, and unmount it after the network."""
        self.crash("-o", "_netdev")
        self.attempt_in_vain(*REFUSED)
        self.assertIn("_netdev", run("findmnt", "--mtab", "-no", "OPTIONS", "-M", self.root).stdout)
        self.volume.mount()
        with open("/run/mount/utab") as utab:
            lines = [line for line in utab if f" TARGET={self.root} " in line and not line.startswith("SRC=spare:")]
        self.assertEqual([line.split()[-1] for line in lines], ["OPTS=helper=corral"], "only the new mount's line")
        self.assert_back_and_unmount()

    def test_symlink_and_trailing_slash(self):
        self.crash()
        link = os.path.join(self.volume.folder, "link")
        os.symlink(self.root, link)
        run(tool("mount.corral"), self.volume.image, link + "/")
        self.assert_back_and_unmount()

    def test_second_mount_point(self):
        device = self.loop_device()
        self.crash(device=device)
        self.attempt_in_vain(*REFUSED, device=device)
        other = os.path.join(self.volume.folder, "mnt")
        run(tool("mount.corral"), device, other)
        self.addCleanup(run, "umount", other)
        watcher = self.watch()
        self.volume.mount(device=device)
        self.assert_never_bare(watcher)
        self.assert_back_and_unmount()

    def test_attempts_at_once(self):
        self.crash()
        watcher = self.watch()
        attempts = [subprocess.Popen(self.volume.mount_command(*options), stderr=subprocess.DEVNULL)
                    for options in (REFUSED, REFUSED, (), REFUSED, REFUSED)]
        codes = [attempt.wait() for attempt in attempts]
        self.assert_never_bare(watcher)
        self.assertEqual(codes[2], 0)
        self.assert_back_and_unmount()

    def test_another_attempt_covers_the_dead_mount_during_a_look_at_it(self):
        trace = os.path.join(self.volume.folder, "trace")
        for look in (1, 2, 3):
            self.crash()
            run("truncate", "--size", "0", trace)
            # The first attempt pauses before that statx(2).
            with subprocess.Popen(["strace", "-o", trace, "-e", "trace=statx", "-e",
                                   f"inject=statx:delay_enter=1s:when={look}", *self.volume.mount_command()],
                                  stderr=subprocess.DEVNULL) as first:
                wait_until(lambda: run("cat", trace).stdout.count("statx(") >= look, "the first attempt looks")
                run(*self.volume.mount_command(*REFUSED), check=False)
            self.assertEqual(first.returncode, 0)
            self.assert_back_and_unmount()

    def test_over_another_mount(self):
        """Nothing can be put beneath such a mount. It is still replaced, and a failed attempt leaves a dead mount."""
        run("mount", "--bind", self.root, self.root)
        self.crash()
        self.assertIn("shows for a moment: it is mounted over another mount", self.attempt_in_vain(*REFUSED))
        self.assertIn("shows for a moment", self.volume.mount().stderr)
        self.assertEqual(os.listdir(self.root), ["file"])
        self.assertEqual(self.mounts(), ["tmpfs", "fuseblk.corral"])
        self.volume.umount()


if __name__ == "__main__":
    support.adopt_mounts()
    support.main()
