"""The machines of the file server tests: three nodes and a client as containers with systemd, and an emulated guest for
the kernel's clients. They have the addresses that the manual uses, in a network namespace with no way out.

The containers share one kernel, so they can also share an ext4 filesystem, at /ext4. It is the control."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
import zlib

import pages

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path += [os.path.join(HERE, "..", name) for name in ("e2e", "systemd", "kernel")]

import hosts  # type: ignore[import]  # noqa: E402
import machines  # type: ignore[import]  # noqa: E402
import support  # noqa: E402
from support import run, tool, wait_until  # noqa: E402

SUBNET = "10.0.0"
BRIDGE = "lab"
CLONE_NEWNET = 0x40000000
BASE_PACKAGES = ("systemd", "systemd-sysv", "dbus", "iproute2", "procps", "libfuse3-3", "liburing2", "libssl3", "fuse3")
CLIENT_PACKAGES = ("smbclient", "samba-testsuite", "python3-samba", "libnfs-utils")
# Each test starts only the server that it is about.
DISABLED = ("smbd", "nmbd", "winbind", "samba-ad-dc", "ctdb", "nfs-ganesha")
# Loop devices have no reservations. This agent reports a host as off once the test has killed it.
FENCE_AGENT = """#!/bin/sh
input=$(cat)
case $input in *action=metadata*) exit 0;; esac
test -e "/lab/off-$(echo "$input" | sed -n 's/^plug=//p')" || exit 1
case $input in *action=status*) exit 2;; esac
"""
TRY_LOCK = "import fcntl, sys; fcntl.lockf(open(sys.argv[1], 'r+'), fcntl.LOCK_EX | fcntl.LOCK_NB)"
HOLD_LOCK = ("import fcntl, sys; file = open(sys.argv[1], 'r+'); fcntl.lockf(file, fcntl.LOCK_EX); print(flush=True); "
             "sys.stdin.read()")


def root_filesystem():
    """Built once, with the packages that the pages install."""
    packages = [*pages.packages("samba.md"), *pages.packages("nfs.md"), *CLIENT_PACKAGES]
    root = os.path.join(hosts.CACHE, f"fileservers-{hosts.release()}-{zlib.crc32(' '.join(packages).encode()):x}")
    if not os.path.isdir(root):
        os.makedirs(hosts.CACHE, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=hosts.CACHE) as scratch:
            made = os.path.join(scratch, "root")
            run("debootstrap", "--variant=minbase", f"--include={','.join(BASE_PACKAGES)}", hosts.release(), made,
                timeout=900)
            run("systemd-nspawn", "--quiet", "--pipe", "--register=no", "--keep-unit", "--directory", made, "env",
                "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "-y", "-q", "--no-install-recommends",
                *packages, timeout=900)
            run("chroot", made, "systemctl", "disable", *DISABLED)
            os.chmod(made, 0o755)
            os.rename(made, root)
    return root


class Host(hosts.Host):
    """A container that may open files by handle, and has /ext4 and the lab's directory."""

    def __init__(self, lab, name, number):
        self.lab, self.name, self.number = lab, name, number
        self.process = self.leader = None
        self.directory = tempfile.mkdtemp(prefix=f"corral-{name}-", dir=hosts.CACHE)
        self.console = os.path.join(self.directory, "console")
        upper, work, self.root = (os.path.join(self.directory, part) for part in ("upper", "work", "root"))
        for part in (upper, work, self.root):
            os.mkdir(part, 0o755)
        run("mount", "-t", "overlay", "-o", f"lowerdir={root_filesystem()},upperdir={upper},workdir={work}", "overlay",
            self.root)
        for program in hosts.PROGRAMS:
            shutil.copy(tool(program), self.inside("usr/sbin"))
        for script in ("umount.corral", "corral-nfs-head"):
            shutil.copy(os.path.join(hosts.PACKAGE, script), self.inside("usr/sbin"))
        self.write("usr/sbin/fence_lab", FENCE_AGENT)
        os.chmod(self.inside("usr/sbin/fence_lab"), 0o755)
        self.write("etc/hostname", f"{name}\n")
        self.write("etc/hosts", f"127.0.0.1 localhost\n{self.address} {name}\n")
        self.write("etc/machine-id", "")

    @property
    def address(self):
        return f"{SUBNET}.{self.number}"

    def start(self):
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", self.name, "type", "veth", "peer", "name", "eth0", "netns", self.name)
        run("ip", "link", "set", self.name, "master", BRIDGE, "up")
        for words in (("addr", "add", f"{self.address}/24", "dev", "eth0"), ("link", "set", "eth0", "up"),
                      ("link", "set", "lo", "up")):
            run("ip", "-n", self.name, *words)
        with open(self.console, "wb") as console:
            self.process = subprocess.Popen(
                ["systemd-nspawn", "--quiet", "--directory", self.root, "--machine", f"{self.name}-{os.getpid()}",
                 "--boot", "--register=no", "--keep-unit", "--capability=CAP_NET_ADMIN", "--resolv-conf=off",
                 "--system-call-filter=open_by_handle_at", f"--network-namespace-path=/run/netns/{self.name}",
                 "--bind=/dev/fuse", "--bind=/dev/loop-control", f"--bind={self.lab.folder}:/lab:norbind",
                 f"--bind={self.lab.ext4}:/ext4"],
                stdin=subprocess.DEVNULL, stdout=console, stderr=console)
        wait_until(self.find_leader, f"{self.name} starts")
        state = ("systemctl", "is-system-running")
        wait_until(lambda: self.run(*state, check=False).stdout.strip() in ("running", "degraded"),
                   f"{self.name} has started", 120)
        self.shell(f"for n in $(seq 0 {hosts.LOOP_DEVICES - 1}); do mknod /dev/loop$n b 7 $n; done; mkdir /dev/mapper")

    def shell(self, commands, **how):
        return self.run("sh", "-e", "-c", commands, **how)

    def succeeds(self, *command):
        return self.run(*command, check=False).returncode == 0

    def has_address(self, address):
        return f" {address}/" in self.run("ip", "-4", "addr").stdout

    def can_lock(self, path):
        done = self.run("python3", "-c", TRY_LOCK, path, check=False)
        assert done.returncode == 0 or "BlockingIOError" in done.stderr, done.stderr
        return done.returncode == 0

    @contextlib.contextmanager
    def locking(self, path):
        with subprocess.Popen(self.enter("python3", "-c", HOLD_LOCK, path), stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE) as process:
            assert process.stdout is not None and process.stdout.readline()
            yield

    def kill(self):
        """A power failure: no packet says goodbye."""
        run("ip", "link", "del", self.name)
        # A mount process that is killed together with its guard may leave its connection hanging.
        find = ("pgrep", "--ns", str(self.leader), "--nslist", "pid", "--runstates", "R,S,D,T", "-x", "mount.corral")
        if self.leader is not None:
            for process in run(*find, check=False).stdout.split():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(process), signal.SIGKILL)
            wait_until(lambda: not run(*find, check=False).stdout, f"the mount processes of {self.name} exit")
        super().kill()
        run("ip", "netns", "del", self.name)
        with open(os.path.join(self.lab.folder, f"off-{self.name}"), "w"):
            pass


class Guest(machines.Machine):
    """Debian's kernel, on the lab's bridge."""

    def __init__(self, modules):
        kernel = machines.Kernel(hosts.release())
        self.initramfs = machines.make_root(kernel, ("virtio_pci", "virtio_net", *modules),
                                            ["/usr/bin/flock", "/usr/bin/perl"],
                                            machines.INIT.replace("SUBNET", SUBNET))
        self.console = os.path.join(os.path.dirname(self.initramfs), "console")
        run("ip", "tuntap", "add", "guest", "mode", "tap")
        run("ip", "link", "set", "guest", "master", BRIDGE, "up")
        self.process = subprocess.Popen(
            ["qemu-system-x86_64", "-accel", "tcg", "-cpu", "max", "-m", "512", "-no-reboot", "-display", "none",
             "-serial", "stdio", "-monitor", "none", "-kernel", kernel.image, "-initrd", self.initramfs,
             "-append", "console=ttyS0 quiet loglevel=1 panic=-1 machine=50",
             "-nic", "tap,ifname=guest,script=no,downscript=no,model=virtio-net-pci"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self.hear("the start")

    def succeeds(self, command):
        return self.run(f"{command} && echo yes || echo no").endswith("yes")

    def remove(self):
        self.stop()
        run("ip", "link", "del", "guest")
        shutil.rmtree(os.path.dirname(self.initramfs))


class Copy:
    """A process in the guest locks a file and copies into it. It waits to be told "continue" halfway and "finish" near
    the end, so that a failure falls between. It keeps the lock until "release"."""

    # One process, because an SMB lock also stops the writes of other processes. 74 is fsync on x86-64.
    SCRIPT = """
        sub sign { open my $file, ">", $_[0] or die "$_[0]: $!" }
        sub await { sleep 1 until -e $_[0] }
        open my $source, "<", "source" or die "source: $!";
        open my $copy, ">", $ARGV[0] or die "open: $!";
        flock $copy, 2 or die "flock: $!";
        for my $chunk (1 .. 32) {
            sysread $source, my $bytes, 1 << 18;
            syswrite($copy, $bytes) == 1 << 18 or die "write: $!";
            $chunk % 4 or syscall(74, fileno $copy) == 0 or die "fsync: $!";
            if ($chunk == 14) { sign "halfway"; await "continue" }
            await "finish" if $chunk == 30;
            select undef, undef, undef, 0.3;
        }
        sign "copied";
        await "release";
        close $copy or die "close: $!";
    """

    def __init__(self, guest, path):
        self.guest = guest
        self.signs = guest.run("mktemp -d")
        guest.run(f"dd if=/dev/urandom of={self.signs}/source bs=1M count=8 iflag=fullblock")
        self.digest = guest.run(f"md5sum {self.signs}/source").split()[0]
        guest.run(f"cd {self.signs}; perl -e '{self.SCRIPT}' {path} 2>errors || touch failed", background=True)

    def tell(self, sign):
        self.guest.run(f"touch {self.signs}/{sign}")

    def has(self, sign):
        return self.guest.succeeds(f"test -e {self.signs}/{sign}")

    def wait_for(self, sign):
        self.guest.run(f"(cd {self.signs}; until [ -e {sign} -o -e failed ]; do sleep 1; done; "
                       "if [ -e failed ]; then cat errors; dmesg | tail; exit 1; fi)")


class Lab(unittest.TestCase):
    """One cluster for all tests of a class, which run in the order of their names."""

    folder: str
    ext4: str
    nodes: list
    client: Host

    @classmethod
    def setUpClass(cls):
        cls.folder = tempfile.mkdtemp(prefix="corral-lab-", dir=hosts.CACHE)
        cls.addClassCleanup(shutil.rmtree, cls.folder)
        cls.ext4 = os.path.join(cls.folder, "ext4")
        os.mkdir(cls.ext4)
        run("mkfs.ext4", "-q", f"{cls.ext4}.img", "512M")
        run("mount", "-o", "loop", f"{cls.ext4}.img", cls.ext4)
        cls.addClassCleanup(run, "umount", "-l", cls.ext4)
        cls.nodes = [cls.boot(f"my-vm{number}", 10 + number) for number in (1, 2, 3)]
        cls.client = cls.boot("client", 20)

    @classmethod
    def boot(cls, name, number):
        host = Host(cls, name, number)
        cls.addClassCleanup(host.remove)
        host.start()
        return host

    @classmethod
    def boot_guest(cls, *modules):
        guest = Guest(modules)
        cls.addClassCleanup(guest.remove)
        return guest

    @classmethod
    def make_volume(cls, name):
        """Returns the image, which the nodes see as /lab/NAME.img."""
        image = os.path.join(cls.folder, f"{name}.img")
        run("truncate", "-s", "1G", image)
        run(tool("mkfs.corral"), "-q", "-t", f"lab:{name}", "-j", "4", "-J", "8", image)
        return image

    @classmethod
    def make_block_volume(cls, name):
        """/dev/mapper/NAME, with another device number on each node, as a multipath alias has."""
        image = cls.make_volume(name)
        run(tool("corral"), "config", "set", image, "fence", "agent:fence_lab")
        for node in cls.nodes:
            loop = run("losetup", "--find", "--show", image).stdout.strip()
            cls.addClassCleanup(run, "losetup", "--detach", loop)
            node.run("mknod", f"/dev/mapper/{name}", "b", "7", str(os.minor(os.stat(loop).st_rdev)))

    @classmethod
    def follow(cls, page, adapt=lambda node, step: step.text):
        """Does the setup of the page. `adapt` returns a step's text for this lab."""
        for step in pages.setup(page):
            for node in cls.nodes if step.everywhere else cls.nodes[:1]:
                text = adapt(node, step)
                if step.path is None:
                    node.shell(text, input="secret\nsecret\n", timeout=300)
                    continue
                os.makedirs(os.path.dirname(node.inside(step.path[1:])), exist_ok=True)
                node.write(step.path[1:], text)

    def rejoin(self, node, *directories):
        """Ends the node's incarnation on each volume, and waits for the next."""
        for directory in directories:
            before = node.run("corral", "events", directory).stdout.count("withdrawn")
            other = next(one for one in self.nodes if one is not node)
            # The command would wait for the fence agent, which does not power a host off.
            other.run("corral", "node", "expel", "-y", "--timeout", "1", directory, node.name, check=False)
            wait_until(lambda: node.run("corral", "events", directory).stdout.count("withdrawn") > before,
                       f"{node.name} withdraws from {directory}", 60)
            other.run("corral", "node", "admit", directory, node.name)
        for directory in directories:
            wait_until(lambda: node.succeeds("ls", directory), f"{node.name} rejoins {directory}", 120)

    def holder_of(self, address):
        """Waits until one live node has the address."""
        def holders():
            return [node for node in self.nodes if node.process is not None and node.has_address(address)]
        wait_until(lambda: len(holders()) == 1, f"one node has {address}", 120)
        return holders()[0]


def main():
    """Call it in a private mount namespace. The downloads come first, while there is a network."""
    if support.why_not_here() is None:
        root_filesystem()
        machines.Kernel(hosts.release())
        support.system_call("unshare", CLONE_NEWNET)
        os.makedirs("/run/netns", exist_ok=True)
        run("mount", "-t", "tmpfs", "netns", "/run/netns")
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", BRIDGE, "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "addr", "add", f"{SUBNET}.1/24", "dev", BRIDGE)
        run("ip", "link", "set", BRIDGE, "up")
    support.main()
