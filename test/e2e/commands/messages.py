#!/usr/bin/env python3
"""Messages of docs/reference/messages.md that tell what to do about a wrong word, a device or a host, each provoked as
a user would come upon it. Others are provoked where the tests of what they are about do so."""

import contextlib
import json
import os
import resource
import shutil
import signal
import socket
import stat
import subprocess
import tempfile
import threading
import unittest

import support
from cluster import Node, assert_logged
from iscsi import TARGET, Network, Target, free_port
from support import Volume, in_own_mounts, run, tool, wait_until

NOBODY = 65534


def output_of(*command, **how):
    """What the program says; it has to fail."""
    done = run(*command, check=False, stdin=subprocess.DEVNULL, **how)
    assert done.returncode != 0, f"{' '.join(command)}: succeeded\n{done.stdout}{done.stderr}"
    return done.stdout + done.stderr


class Refusals(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.alone = Volume(size_mib=128)
        cls.addClassCleanup(cls.alone.remove)
        cls.shared = Volume(size_mib=192, journals=2, protocol="lock_corral", table="test:messages")
        cls.addClassCleanup(cls.shared.remove)

    def refuses(self, message, *command, **how):
        self.assertIn(message, output_of(*command, **how))

    def mount_refuses(self, message, volume, options, **how):
        self.refuses(message, *volume.mount_command("-o", options), **how)
        self.assertFalse(volume.mounted())

    def test_mount_options(self):
        self.mount_refuses("a cluster volume needs -o lockproto=lock_nolock,spectator", self.shared,
                           "spectator")
        self.mount_refuses('"two words" is not a valid node name', self.shared, "node=two words")
        addresses = ",".join(f"addr=127.0.0.{last}" for last in range(1, 6))
        self.mount_refuses("a node has at most 4 addresses", self.shared, addresses)

    def test_remount(self):
        self.refuses("is not a Corral mount", *self.alone.mount_command("-o", "remount"))
        done = self.alone.mount("-v", "-o", "barrier")
        self.assertIn("options without effect: barrier", done.stderr)
        self.addCleanup(self.alone.umount)
        self.refuses("this cannot change while the volume is mounted", *self.alone.mount_command("-o", "remount,commit=5"))

    def test_only_root_remounts(self):
        # In a folder that is open to all users, as that of the programs may not be.
        folder = tempfile.mkdtemp(prefix="corral-e2e-")
        self.addCleanup(shutil.rmtree, folder)
        os.chmod(folder, 0o755)
        program = shutil.copy(tool("mount.corral"), folder)
        self.refuses("only root can change the options", program, "-o", "remount,ro", self.alone.image, self.alone.root,
                     user=NOBODY)

    def test_a_device_that_can_only_be_read(self):
        volume = Volume(size_mib=128)
        self.addCleanup(volume.remove)
        device = run("losetup", "--find", "--show", "--read-only", volume.image).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", device)
        self.refuses("the device is read-only; mount with -o ro", *volume.mount_command(device=device))

    def test_a_dirty_journal_on_a_device_that_can_only_be_read(self):
        volume = self.killed_volume()
        device = run("losetup", "--find", "--show", "--read-only", volume.image).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", device)
        run(*volume.mount_command("-o", "ro", device=device))
        self.addCleanup(run, "umount", volume.root)
        self.assertEqual(os.listdir(volume.root), ["file"])

    def killed_volume(self):
        """Its server was killed while it had something in its journal."""
        volume = Volume(size_mib=128)
        self.addCleanup(volume.remove)
        volume.mount()
        with open(os.path.join(volume.root, "file"), "w") as file:
            os.fsync(file.fileno())
        pid = volume.server()
        support.kill_node(pid)
        support.wait_until(lambda: not volume.processes(), "the server to end")
        run("umount", volume.root)
        support.wait_until(lambda: not volume.loop_devices(), "the loop device to go")
        return volume

    def test_offline_work_on_a_dirty_volume(self):
        volume = self.killed_volume()
        self.refuses("a node uses the volume or died using it", tool("corral"), "adopt", "-t", "test:messages",
                     volume.image)

    def test_commands(self):
        corral, image = tool("corral"), self.alone.image
        self.refuses("nothing to change: give -t, -U or -p", corral, "tune", image)
        self.refuses("use corral release to change its lock protocol", corral, "tune", "-p", "lock_dlm", self.shared.image)
        self.refuses("give one as CLUSTER:NAME", corral, "adopt", "-t", "messages", image)
        self.refuses("is neither a number nor a path from the root", corral, "dump", "inode", image, "file")
        self.refuses("is not a block number", corral, "dump", "block", image, "first")
        self.refuses("this host has no group", corral, "quota", "set", image, "group", "no-such-group", "-l", "1M")
        self.refuses("journals are more than the 64 nodes that a cluster can have", tool("mkfs.corral"), "-O", "-t",
                     "test:messages", "-j", "65", image)

    def test_a_volume_of_kernel_gfs2(self):
        volume = Volume(size_mib=128, protocol="lock_dlm", table="test:messages")
        self.addCleanup(volume.remove)
        self.mount_refuses('run "corral adopt', volume, "lockproto=lock_corral")

    def test_images(self):
        corral, image = tool("corral"), self.alone.image
        saved = os.path.join(self.alone.folder, "saved")
        with open(saved + ".partial", "w") as other:
            support.system_call("flock", other.fileno(), 2)
            self.refuses("another process is writing it", corral, "image", "save", image, saved)
        run(corral, "image", "save", image, saved)
        # Through a pipe it cannot be looked at before it is written.
        device_file = os.path.join(self.alone.folder, "target")
        with open(device_file, "wb") as target:
            target.truncate(os.path.getsize(image))
        device = run("losetup", "--find", "--show", device_file).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", device)
        half = f"head -c {os.path.getsize(saved) // 2} {saved} | {corral} image restore -y - {device}"
        self.refuses("now holds no valid volume, only a part of", "sh", "-c", half)

    def test_an_image_of_a_damaged_volume(self):
        volume = Volume(size_mib=128)
        self.addCleanup(volume.remove)
        superblock = json.loads(run(tool("corral"), "dump", "--json", "superblock", volume.image).stdout)
        with open(volume.image, "r+b") as image:
            # The dinode's own address, di_num.no_addr.
            image.seek(superblock["sb_root_dir.no_addr"] * support.BLOCK_SIZE + 32)
            image.write(bytes(8))
        done = run(tool("corral"), "image", "save", volume.image, os.path.join(volume.folder, "saved"))
        self.assertIn("all metadata that could be found was saved", done.stderr)

    def test_settings_while_a_dead_node_waits(self):
        volume = Volume(size_mib=192, journals=2, protocol="lock_corral", table="test:messages")
        self.addCleanup(volume.remove)
        volume.mount("-o", f"node=first,addr=127.0.0.1,port={free_port()}")
        pid = volume.server()
        corral = tool("corral")
        saved = os.path.join(volume.folder, "saved")
        self.assertIn("the image may not be consistent", run(corral, "image", "save", volume.image, saved).stderr)
        support.kill_node(pid)
        support.wait_until(lambda: not volume.processes(), "the server to end")
        run("umount", volume.root)
        self.refuses("can be fenced only by the current method", corral, "config", "set", volume.image, "fence",
                     "manual")
        self.refuses("which needs no acknowledgement", corral, "fence", "ack", "-y", volume.image, "first")
        done = run(corral, "node", "expel", "-y", volume.image, "first")
        self.assertIn("is expelled; no other node is alive", done.stdout)

    def test_a_disk_without_reservations(self):
        device = run("losetup", "--find", "--show", self.shared.image).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", device)
        self.refuses("the disk has no persistent reservations of the type that fences nodes", tool("corral"), "fence",
                     "node", device, "first")

    def test_a_target_that_does_not_answer(self):
        with contextlib.closing(socket.create_server(("127.0.0.1", 0))) as server:
            port = server.getsockname()[1]
            device = f"iscsi://127.0.0.1:{port}/iqn.2026-01.test:none/1"
            self.refuses("does not respond to the login", *self.alone.mount_command(device=device))

    def failing(self, call):
        """A host on which a call of a library fails."""
        library = os.path.join(os.environ["CORRAL_BUILD"], "test", "e2e", "libfailing-calls.so")
        return {**os.environ, "LD_PRELOAD": library, "CORRAL_FAILING": call}

    def test_a_host_that_does_not_know_itself(self):
        for call, message in (("gethostname", "cannot get this host's name"),
                              ("getifaddrs", "cannot list this host's addresses")):
            self.refuses(message, *self.shared.mount_command(), env=self.failing(call))

    def test_another_mount_is_quicker(self):
        self.refuses(f"is in use, or already mounted on {self.alone.root}", *self.alone.mount_command(),
                     env=self.failing("mount"))

    def test_a_watchdog_that_cannot_be_stopped(self):
        volume = Volume(size_mib=192, journals=2, protocol="lock_corral", table="test:messages")
        self.addCleanup(volume.remove)
        device = run("losetup", "--find", "--show", volume.image).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", device)
        run(tool("corral"), "config", "set", device, "fence", "watchdog")
        devices = os.path.join(volume.folder, "dev")
        os.mkdir(devices)
        run("sh", "-c", f"cp -a /dev/fuse /dev/null /dev/urandom /dev/loop* {devices}")
        # Of /dev/full, which takes nothing: not the word that ends a watchdog either.
        os.mknod(os.path.join(devices, "watchdog"), 0o600 | stat.S_IFCHR, os.makedev(1, 7))
        mount = " ".join(volume.mount_command("-o", f"node=one,addr=127.0.0.1,port={free_port()}", device=device))
        done = run(*in_own_mounts("sh", "-c", f"mount --bind {devices} /dev && {mount}"), check=False)
        self.assertIn("this watchdog cannot be stopped (its driver is loaded with nowayout)", done.stderr)

    def test_a_disk_with_old_contents(self):
        volume = Volume(size_mib=128)
        self.addCleanup(volume.remove)
        make = [tool("mkfs.corral"), "-O", "-p", "lock_nolock"]
        self.refuses("cannot erase gfs2", *make, volume.image, env=self.failing("blkid_do_wipe"))
        device = run("losetup", "--find", "--show", volume.image).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", device)
        done = run(*make, "-b", "1024", device, env=self.failing("small-sectors"))
        self.assertIn("warning: blocks of 1024 bytes are smaller than the device's physical sectors of 4096", done.stderr)

        def small_files():
            signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
            resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))
        self.refuses("for existing signatures", *make, device, preexec_fn=small_files)

    def in_own_world(self, prepare):
        """Mounts and unmounts in a mount namespace in which `prepare` was run."""
        mount = " ".join(self.alone.mount_command())
        script = f"{prepare} && {mount} && umount {self.alone.root}"
        return run(*in_own_mounts("sh", "-c", script), check=False)

    def test_a_host_that_lacks_something(self):
        node = os.path.join(self.alone.folder, "no-driver")
        # A device number that no driver has.
        os.mknod(node, 0o600 | stat.S_IFCHR, os.makedev(499, 99))
        self.addCleanup(os.unlink, node)
        self.assertIn("is the kernel module fuse loaded?", self.in_own_world(f"mount --bind {node} /dev/fuse").stderr)
        for message, prepare in (("umount will return before the volume is written", f"mount --bind {node} /dev/loop-control"),
                                 ("no control socket", "mount -t tmpfs -o ro tmpfs /run")):
            done = self.in_own_world(prepare)
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertIn(message, done.stderr)


class RefusingTarget:
    """Answers every login: this initiator is not on the access list (RFC 7143, 11.13.5: status 0x0202)."""

    def __init__(self):
        self.server = socket.create_server(("127.0.0.1", 0))
        self.port = self.server.getsockname()[1]
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        with contextlib.suppress(OSError):
            while True:
                client = self.server.accept()[0]
                with client:
                    request = client.recv(48, socket.MSG_WAITALL)
                    answer = bytearray(48)
                    answer[0] = 0x23
                    answer[8:20] = request[8:20]
                    answer[36:38] = b"\x02\x02"
                    client.sendall(answer)
                    client.recv(1 << 16)

    def end(self):
        self.server.shutdown(socket.SHUT_RDWR)
        self.server.close()


class OnTarget(unittest.TestCase):
    """A volume of a cluster on a LUN, which is an image file for programs on the target's host."""

    def setUp(self):
        self.volume = Volume(size_mib=192, journals=2, protocol="lock_corral", table="test:messages")
        self.addCleanup(self.volume.remove)
        self.folder, self.image = self.volume.folder, self.volume.image
        run(tool("corral"), "config", "set", self.image, "failure-timeout", "2s")
        self.target = Target(self.image)
        self.addCleanup(self.target.stop)
        self.url = self.url_at(self.target.port)

    def url_at(self, port, options=""):
        return f"iscsi://127.0.0.1:{port}/{TARGET}/1{options}"

    def refuses(self, message, *command, **how):
        self.assertIn(message, output_of(*command, **how))

    def node(self, number, device):
        node = Node(self.folder, number, device, f"addr=127.0.0.1,port={free_port()}")
        self.addCleanup(node.remove)
        node.start()
        return node

    def mounted(self, number, device):
        node = self.node(number, device)
        wait_until(node.ready, f"{node.name} mounts", 60)
        return node

    def says(self, node, message):
        wait_until(lambda: message in node.said(), f"{node.name} says: {message}", 60)

    def test_two_ways_to_one_disk(self):
        one = self.mounted(1, self.url)
        two = self.node(2, self.image)
        self.says(two, f"node {one.name} accesses the disk in a way that cannot be fenced from here")
        two.process.wait(timeout=60)
        one.umount()
        two = self.mounted(3, self.image)
        self.refuses(f"node {two.name} is not fenced by reservations on this device", tool("corral"), "fence",
                     "node", self.url, two.name)
        two.umount()

    def test_another_volume(self):
        node = self.mounted(1, self.url)
        self.target.stop()
        run(tool("mkfs.corral"), "-q", "-O", "-t", "test:messages", "-j", "2", "-J", "8", self.image)
        self.target.start()
        self.says(node, f"{self.url} now holds another volume")
        node.umount()

    def test_a_part_that_cannot_be_read(self):
        # Each sector of the lost resource group is tried alone. Sectors of 512 bytes would take 70,000 commands.
        lun = ("--mode", "logicalunit", "--tid", "1", "--lun", "1")
        self.target.administer("--op", "delete", *lun)
        self.target.administer("--op", "new", *lun, "-b", self.image, "--blocksize", "4096")
        with open(self.image, "r+b") as image:
            image.truncate(150 << 20)
        self.refuses("could not be read, and the image has zeros there", tool("corral"), "image", "save", self.url,
                     os.path.join(self.folder, "saved"))

    def test_a_network_that_breaks_every_connection(self):
        network = Network(self.target.port)
        self.addCleanup(network.end)
        network.reset_after = 60000
        self.refuses("did not succeed in time: the connection broke repeatedly", tool("fsck.corral"), "-n",
                     self.url_at(network.port, "?timeout=1&recovery=1"))

    def test_an_initiator_that_is_not_allowed(self):
        target = RefusingTarget()
        self.addCleanup(target.end)
        self.refuses("the target does not allow initiator", tool("corral"), "status", self.url_at(target.port))

    def test_unmounted_and_not_at_an_end(self):
        """Where there are no loop devices the kernel does not wait for the mount's process."""
        stop, go_on = (f"kill -{number} {self.target.process.pid}" for number in ("STOP", "CONT"))
        nothing = os.path.join(self.folder, "nothing")
        os.mknod(nothing, 0o600 | stat.S_IFCHR, os.makedev(499, 99))
        mount = f"{tool('mount.corral')} -o node=one,addr=127.0.0.1,port={free_port()} '{self.url}' {self.volume.root}"
        script = (f"mount --bind {nothing} /dev/loop-control && {mount} && echo text > {self.volume.root}/file && {stop} && "
                  f"{tool('corral')} node leave --timeout 1 {self.volume.root}; {go_on}")
        done = run(*in_own_mounts("sh", "-c", script), check=False)
        self.assertIn("unmounted, but its process is still running after 1 s", done.stderr)
        wait_until(lambda: not self.volume.processes(), "the process ends", 60)


class OnLoopDevices(unittest.TestCase):
    """Two hosts, of which one has not noticed that the disk is larger now."""

    def attach(self, *options):
        device = run("losetup", "--find", "--show", *options, self.volume.image).stdout.strip()
        self.addCleanup(run, "losetup", "--detach", device)
        return device

    def test_a_host_that_sees_the_old_size(self):
        self.volume = Volume(size_mib=192, journals=2, protocol="lock_corral", table="test:messages")
        self.addCleanup(self.volume.remove)
        run(tool("corral"), "config", "set", self.volume.image, "fence", "manual")
        with open(self.volume.image, "r+b") as image:
            image.truncate(400 << 20)
        nodes = []
        for number, device in enumerate((self.attach(), self.attach("--sizelimit", str(192 << 20))), 1):
            node = Node(self.volume.folder, number, device, f"addr=127.0.0.1,port={free_port()}")
            self.addCleanup(node.remove)
            node.start()
            nodes.append(node)
        for node in nodes:
            wait_until(node.ready, f"{node.name} mounts", 60)
        refusal = run(tool("corral"), "grow", nodes[0].root, check=False).stderr
        self.assertIn(f"not yet for node {nodes[1].name} ({192 << 20} bytes)", refusal)
        nodes[1].umount()
        run(tool("corral"), "grow", nodes[0].root)
        nodes[1].start()
        wait_until(lambda: "the volume was grown to" in nodes[1].said(), "it is refused", 60)
        assert_logged("bytes, but here the device has", nodes[1])


if __name__ == "__main__":
    support.main()
