"""Hosts with Debian's libvirtd and sshd, each in its own namespaces. The hosts see no cgroups, so libvirt does not
touch this machine's cgroups.

  CORRAL_GUESTS_CACHE   the cache of the hosts' root filesystems (/var/cache/corral-test-guests)"""

import os
import re
import shutil
import signal
import subprocess
import tempfile
import uuid
import zlib

from support import run, tool, wait_until

CACHE = os.environ.get("CORRAL_GUESTS_CACHE", "/var/cache/corral-test-guests")
PACKAGES = ("libvirt-daemon-system", "libvirt-clients", "qemu-system-x86", "qemu-utils", "openssh-server", "procps", "tini")
PROGRAMS = ("mount.corral", "corral")

# Runs in the host's root directory, as the first process of its namespaces.
BOOT = """
hostname -F etc/hostname
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount -t tmpfs -o mode=755 run run
mount -t tmpfs -o mode=755 dev dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/fuse /dev/loop-control dev
for number in $(seq 0 255); do mknod dev/loop$number b 7 $number; done
mkdir dev/pts dev/shm run/sshd run/lock
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
pivot_root . mnt
umount -l /mnt
mount --make-rshared /
/usr/sbin/sshd
virtlogd --daemon
exec tini libvirtd
"""


def common_root(release):
    """The root filesystem of that Debian release, built once for these packages."""
    root = os.path.join(CACHE, f"{release}-{zlib.crc32(' '.join(PACKAGES).encode()):x}")
    if not os.path.isdir(root):
        os.makedirs(CACHE, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as directory:
            made = os.path.join(directory, "root")
            run("unshare", "--mount", "debootstrap", "--variant=minbase", release, made, timeout=900)
            # The packages must start no daemons.
            policy = os.path.join(made, "usr/sbin/policy-rc.d")
            with open(policy, "w") as file:
                file.write("#!/bin/sh\nexit 101\n")
            os.chmod(policy, 0o755)
            run("unshare", "--pid", "--fork", "--mount-proc", f"--root={made}", "env", "DEBIAN_FRONTEND=noninteractive",
                "apt-get", "install", "-y", "-q", "--no-install-recommends", "-o", "Dpkg::Options::=--force-unsafe-io",
                *PACKAGES, timeout=900)
            run("chroot", made, "apt-get", "clean")
            os.chmod(made, 0o755)
            os.rename(made, root)
    return root


class Host:
    """Host `number` on the network. Its files are an overlay in `directory` on the shared root."""

    def __init__(self, release, network, number, directory):
        self.name = f"host{number}"
        self.network = network
        self.number = number
        self.process = None
        self.leader = None
        upper, work, self.root = (os.path.join(directory, self.name, part) for part in ("upper", "work", "root"))
        for part in (upper, work, self.root):
            os.makedirs(part, 0o755)
        layers = f"lowerdir={common_root(release)},upperdir={upper},workdir={work}"
        run("mount", "-t", "overlay", "-o", layers, "overlay", self.root)

    def install(self, key):
        """Installs Corral's binaries, the host names, and an ssh key that all hosts share."""
        for program in PROGRAMS:
            shutil.copy(tool(program), self.inside("/usr/sbin"))
            for library in re.findall(r"=> (/\S+)", run("ldd", tool(program)).stdout):
                if not os.path.lexists(self.inside(library)):
                    shutil.copy(library, self.inside(library))
        self.write("/etc/hostname", f"{self.name}\n")
        self.write("/etc/hosts", "127.0.0.1 localhost\n" + "".join(
            f"{self.network.subnet}.{number + 1} host{number}\n" for number in range(1, len(self.network.names) + 1)))
        self.write("/etc/resolv.conf", "")
        self.write("/etc/libvirt/libvirtd.conf", f'host_uuid = "{uuid.uuid4()}"\n')
        os.makedirs(self.inside("/root/.ssh"), exist_ok=True)
        self.write("/root/.ssh/config", "StrictHostKeyChecking accept-new\n")
        shutil.copy(key, self.inside("/root/.ssh/id_ed25519"))
        shutil.copy(f"{key}.pub", self.inside("/root/.ssh/authorized_keys"))

    def start(self):
        # libvirt timestamps its xattrs on images with the host's boot time, which differs between real hosts.
        command = [*self.network.inside(self.number), "unshare", "--mount", "--uts", "--ipc", "--pid", "--kill-child",
                   "--time", f"--boottime={1000 * self.number}", "sh", "-ec", BOOT]
        with open(self.inside("/var/log/host"), "ab") as log:
            self.process = subprocess.Popen(command, cwd=self.root, env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"},
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_until(self.find_leader, f"{self.name} starts")
        wait_until(lambda: self.virsh("list", check=False).returncode == 0, f"libvirtd of {self.name} answers", 60)

    def find_leader(self):
        if self.process.poll() is not None:
            raise AssertionError(f"{self.name} ended: {self.read('/var/log/host')}")
        self.leader = run("pgrep", "-P", str(self.process.pid), "-x", "tini", check=False).stdout.strip()
        return self.leader

    def inside(self, path):
        return self.root + path

    def read(self, path):
        """Empty if the file does not exist yet."""
        try:
            with open(self.inside(path), errors="replace") as file:
                return file.read()
        except FileNotFoundError:
            return ""

    def write(self, path, text):
        with open(self.inside(path), "w") as file:
            file.write(text)

    def run(self, *command, **how):
        return run("nsenter", "--all", "--target", self.leader, "--", "env", "LC_ALL=C", *command, **how)

    def virsh(self, *arguments, **how):
        return self.run("virsh", "--connect", "qemu:///system", *arguments, **how)

    def kill(self):
        """Simulates a power failure. Killing the first process kills all others."""
        if self.process is not None and self.process.poll() is None:
            os.kill(int(self.leader or self.process.pid), signal.SIGKILL)
            self.process.wait()

    def remove(self):
        self.kill()
        run("umount", "-l", self.root)
