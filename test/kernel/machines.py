"""Virtual machines with a stock Debian kernel, emulated by qemu: no KVM is needed. Their root is an initramfs of
busybox and the programs that the caller names; a shell on the serial line does what run() says. If a command times out
or its guest ends, the state of all guests is kept in a directory that the error names.

  CORRAL_KERNEL_CACHE   where unpacked kernels stay (/var/cache/corral-test-kernel)
"""

import glob
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import weakref

CACHE = os.environ.get("CORRAL_KERNEL_CACHE", "/var/cache/corral-test-kernel")
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
SKIPPED = 77
SUBNET = "10.77.0"
LONGEST_COMMAND_SECONDS = 300
PYTHON = "/usr/bin/python3"
E2E = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "e2e")

INIT = """#!/bin/busybox sh
/bin/busybox --install -s /bin
export PATH=/bin LD_LIBRARY_PATH=/lib/x86_64-linux-gnu:/usr/lib/x86_64-linux-gnu
mount -t proc none /proc; mount -t sysfs none /sys; mount -t devtmpfs none /dev
. /insmod
mount -t configfs none /sys/kernel/config
for word in $(cat /proc/cmdline); do case $word in machine=*) number=${word#*=};; esac; done
hostname machine-$number
ip link set lo up
ip addr add SUBNET.$number/24 dev eth0 2>/dev/null && ip link set eth0 up
cd /tmp
{ stty -echo; dd bs=4k | sh 2>&1; } 2>/dev/null </dev/ttyS1 >/dev/ttyS1 &
stty -echo
echo ENDED:0
dd bs=4k 2>/dev/null | sh 2>&1
"""  # By way of dd, which passes on what comes: a shell on the line itself would be an interactive one.
# For the shell on the second serial line, which still runs when the first one hangs. It reads nothing from a disk.
SHOW_STATE = """cat /proc/uptime /proc/loadavg; head -n 5 /proc/meminfo
for task in /proc/[0-9]*/task/*; do
  read -r stat <$task/stat; case $stat in *") I "*) continue ;; esac
  echo "${stat%% 0 *}"; cat $task/syscall $task/stack
done 2>/dev/null
grep . /sys/block/*/inflight /sys/block/*/device/state /sys/class/iscsi_session/*/state /tmp/multipathd 2>/dev/null
grep . /sys/kernel/config/target/core/*/*/pr/res_* 2>/dev/null
cat /proc/net/tcp /proc/net/dev /proc/net/arp; dmesg | tail -n 200; tail -n 100 /tmp/log
echo ENDED:0
"""


def skip(reason):
    print(f"SKIPPED: {reason}")
    sys.exit(SKIPPED)


def run(*command):
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(command)}: exit status {done.returncode}\n{done.stdout}")
    return done.stdout


class Archive:
    """The packages of a Debian suite that this host itself need not use, by apt with lists of its own in `folder`: from
    the mirror and by the proxy that the host's apt uses, and with its checks of signatures and checksums."""

    def __init__(self, suite, folder):
        sites = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Created-By: Packages", "Origin: Debian",
                    "Label: Debian").split()
        if not sites:
            skip("apt knows no archive of Debian's (apt-get indextargets), or its lists are missing (apt-get update)")
        self.folder = folder
        lists = os.path.join(folder, "lists")
        os.makedirs(os.path.join(lists, "partial"))
        sources = os.path.join(folder, "suite.list")
        signed = f"[signed-by={KEYRING}] " if os.path.exists(KEYRING) else ""
        with open(sources, "w") as file:
            file.write(f"deb {signed}{sites[0]} {suite} main\n")
        self.options = ["-o", f"Dir::Etc::SourceList={sources}", "-o", "Dir::Etc::SourceParts=/dev/null",
                        "-o", f"Dir::State::Lists={lists}", "-o", f"Dir::Cache={folder}",
                        "-o", "APT::Architecture=amd64", "-o", "APT::Sandbox::User=root"]
        try:
            run("apt-get", *self.options, "update", "--error-on=any")
        except RuntimeError as error:
            skip(f"Debian's archive cannot be reached: {error}")

    def field(self, package, name):
        """Of the newest version."""
        said = run("apt-cache", *self.options, "show", "--no-all-versions", package)
        return re.search(rf"^{name}: (.*)", said, re.MULTILINE)[1]

    def packages(self, prefix):
        return run("apt-cache", *self.options, "search", "--names-only", f"^{prefix}").splitlines()

    def kernel_images(self):
        """The newest generic image of each series, such as "6.12"."""
        found = [re.match(r"linux-image-(\d+\.\d+)\.[\d.+deb-]+-amd64(?= )", line) for line in self.packages("linux-image-")]
        ordered = sorted(filter(None, found), key=lambda match: [int(n) for n in re.findall(r"\d+", match[0])])
        return {match[1]: match[0] for match in ordered}

    def unpack(self, packages, root):
        for package in packages:
            place = tempfile.mkdtemp(dir=self.folder)
            # apt-get has no option for the place.
            run("env", "-C", place, "apt-get", *self.options, "download", package)
            run("dpkg", "-x", os.path.join(place, os.listdir(place)[0]), root)


class Kernel:
    """Of the Debian suite of that name, downloaded once. `image` is a package other than the suite's default."""

    def __init__(self, suite, image=None):
        self.root = os.path.join(CACHE, image or suite)
        if not os.path.isdir(self.root):
            self.download(suite, image)
        modules = os.path.join(self.root, "lib/modules")
        self.version = os.listdir(modules)[0]
        places = (os.path.join(self.root, "boot", f"vmlinuz-{self.version}"),
                  os.path.join(modules, self.version, "vmlinuz"))
        # The archive keeps only the binary of a superseded kernel. FUSE is built into those.
        self.has_modules = os.path.isdir(os.path.join(modules, self.version, "kernel"))
        self.image = next(place for place in places if os.path.exists(place))

    def download(self, suite, image):
        os.makedirs(CACHE, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as folder:
            archive, root = Archive(suite, folder), os.path.join(folder, "root")
            image = image or re.search(r"linux-image-[0-9]\S+", archive.field("linux-image-amd64", "Depends"))[0]
            # Later kernels come in parts.
            parts = re.findall(r"linux-(?:base|binary|modules)-[0-9]\S+", archive.field(image, "Depends"))
            archive.unpack([image, *(part for part in parts if archive.packages(re.escape(part)))], root)
            os.makedirs(os.path.join(root, "lib" if os.path.exists(os.path.join(root, "lib")) else "usr/lib", "modules",
                                     image.removeprefix("linux-image-")), exist_ok=True)
            if not os.path.exists(os.path.join(root, "lib")):
                os.symlink("usr/lib", os.path.join(root, "lib"))
            run("depmod", "-b", root, image.removeprefix("linux-image-"))
            os.rename(root, self.root)

    def module_files(self, names):
        """With what they need, in the order in which they are to be loaded."""
        files = {}
        for name in names:
            said = run("modprobe", "-d", self.root, "-S", self.version, "--show-depends", name)
            files.update(dict.fromkeys(re.findall(r"^insmod (\S+)", said, re.MULTILINE)))
        return list(files)


def python_files() -> list[str]:
    """Debian's interpreter, its library and the e2e scripts."""
    library = run(PYTHON, "-c", "import os; print(os.path.dirname(os.__file__))").strip()
    everything = (path for path in glob.glob(f"{library}/**", recursive=True) if "/config-" not in path)
    # The C library loads libgcc to end a daemon thread.
    return [PYTHON, *filter(os.path.isfile, everything), *glob.glob("/lib/*/libgcc_s.so.1"),
            *glob.glob(f"{E2E}/**/*.py", recursive=True),
            *glob.glob(f"{os.path.dirname(E2E)}/posix/*.py")]


def make_root(kernel, modules, programs, init=INIT, files=()):
    """An initramfs file in a folder of its own. `init` is the script that the machine runs. `programs` go to /bin, `files` keep
    their paths. A module's name may be followed by its parameters."""
    busybox = shutil.which("busybox")
    if busybox is None or subprocess.run(["ldd", busybox], stderr=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                                         check=False).returncode == 0:
        skip("there is no static busybox (package busybox-static)")
    folder = tempfile.mkdtemp(prefix="corral-machine-")
    root = os.path.join(folder, "root")
    for name in ("bin", "dev", "proc", "sys", "tmp", "run", "etc", "modules", "mnt", "var/target/pr", "lib64"):
        os.makedirs(os.path.join(root, name))
    shutil.copy(busybox, os.path.join(root, "bin"))
    os.symlink("/proc/mounts", os.path.join(root, "etc/mtab"))
    for program in programs:
        copy = os.path.join(root, "bin", os.path.basename(program))
        shutil.copy(program, copy)
        run("strip", "--strip-debug", copy)
    binaries = [file for file in files if os.access(file, os.X_OK) or file.endswith(".so")]
    needed = subprocess.run(["ldd", *programs, *binaries], capture_output=True, text=True, check=False).stdout
    # Only the loader's cache finds the libraries of a compiler that is installed outside /usr.
    for file in {*files, "/etc/ld.so.cache", *re.findall(r"(/\S+) \(0x", needed)}:
        os.makedirs(root + os.path.dirname(file), exist_ok=True)
        shutil.copy2(file, root + file)
    parameters = dict(module.partition(" ")[::2] for module in modules)
    with open(os.path.join(root, "insmod"), "w") as script:
        for file in kernel.module_files(parameters):
            copy = shutil.copy(file, os.path.join(root, "modules"))
            if copy.endswith(".xz"):
                run("xz", "-d", copy)
            name = os.path.basename(copy).removesuffix(".xz")
            script.write(f"insmod /modules/{name} {parameters.get(name.removesuffix('.ko'), '')}\n")
    with open(os.path.join(root, "init"), "w") as file:
        file.write(init.replace("SUBNET", SUBNET))
    os.chmod(os.path.join(root, "init"), 0o755)
    run("sh", "-c", f"cd {root} && find . | busybox cpio -o -H newc >../initramfs")
    shutil.rmtree(root)
    return os.path.join(folder, "initramfs")


def ask(path: str, question: str, last_word: bytes) -> str:
    """The reply on one of qemu's sockets, or as much of it as arrives."""
    reply = b""
    with socket.socket(socket.AF_UNIX) as line:
        line.settimeout(30)
        try:
            line.connect(path)
            line.sendall(f"{question}\n".encode())
            while last_word not in reply and (more := line.recv(65536)):
                reply += more
        except OSError as error:
            reply += f"\n{path}: {error}".encode()
    return reply.decode(errors="replace").replace("\r", "")


def keep_state() -> str:
    """Saves the console and the state of each guest, which may be the target. Returns the new directory."""
    directory = tempfile.mkdtemp(prefix="corral-guests-")
    shutil.copyfile("/proc/loadavg", os.path.join(directory, "host-load"))
    for machine in list(Machine.started):
        if os.path.exists(machine.console):
            shutil.copy(machine.console, directory)
            with open(os.path.join(directory, f"state-{machine.number}"), "a") as file:
                file.write(machine.state())
    return directory


class Machine:
    """Number `number` of those that share the network of the given port; has its address in SUBNET, and the disk files
    as /dev/vda, /dev/vdb ... What it prints stands in console-N beside the initramfs, too. `parameters` are for the kernel.
    With `outside` it has qemu's user network, in which 10.0.2.2 is this host's loopback address."""

    started: "weakref.WeakSet[Machine]" = weakref.WeakSet()

    def __init__(self, kernel, initramfs, number=1, port=None, disks=(), parameters="", outside=False, cache="writeback",
                 memory_mib=768):
        if shutil.which("qemu-system-x86_64") is None:
            skip("there is no qemu-system-x86_64")
        self.number = number
        self.console, self.second_shell, self.monitor = (os.path.join(os.path.dirname(initramfs), f"{name}-{number}")
                                                         for name in ("console", "shell", "monitor"))
        # One processor: emulated ones do not always notice in time that the kernel changes its own code.
        # A guest that a test has paused would report a soft lockup, in the middle of a command's output.
        command = ["qemu-system-x86_64", "-accel", "tcg", "-cpu", "max", "-m", str(memory_mib), "-no-reboot",
                   "-display", "none", "-serial", "stdio", "-serial", f"unix:{self.second_shell},server=on,wait=off",
                   "-monitor", f"unix:{self.monitor},server=on,wait=off", "-kernel", kernel.image, "-initrd", initramfs,
                   "-append", f"console=ttyS0 quiet loglevel=1 nosoftlockup panic=-1 machine={number} {parameters}"]
        if outside:
            command += ["-nic", "user,model=virtio-net-pci"]
        elif port is None:
            command += ["-nic", "none"]
        else:
            command += ["-netdev", f"socket,id=net,mcast=239.77.0.1:{port},localaddr=127.0.0.1",
                        "-device", f"virtio-net-pci,netdev=net,mac=52:54:00:77:00:{number:02x}"]
        for disk in disks:
            command += ["-drive", f"file={disk},format=raw,if=virtio,cache={cache},discard=unmap"]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                        stderr=subprocess.STDOUT)
        Machine.started.add(self)
        self.hear("the start")

    def run(self, command, background=False):
        """What the command prints, as one string. Raises RuntimeError where it fails or takes too long."""
        if background:
            command = f"{{ {command}; }} </dev/null &"
        self.process.stdin.write(f"{command}\necho ENDED:$?\n".encode())
        self.process.stdin.flush()
        return self.hear(command)

    def hear(self, command):
        kept = []

        def give_up():
            try:
                kept.append(keep_state())
            finally:
                self.process.kill()
        patience = threading.Timer(LONGEST_COMMAND_SECONDS, give_up)
        patience.start()
        said, ended, status = [], "", ""
        with open(self.console, "ab", buffering=0) as console:
            for line in self.process.stdout:
                console.write(line)
                text, ended, status = line.decode(errors="replace").replace("\r", "").rstrip("\n").partition("ENDED:")
                said.append(text)
                if ended:
                    break
        patience.cancel()
        # The result may arrive while the state is being saved. The kill must not hit a later command.
        patience.join()
        what = "\n".join(said)
        if kept or not ended:
            status = self.process.wait()
            fate = f"no result after {LONGEST_COMMAND_SECONDS} s" if kept else f"the machine ended with status {status}"
            raise RuntimeError(f"{command}: {fate}; the guests' state is in {kept[0] if kept else keep_state()}\n{what}")
        if status != "0":
            raise RuntimeError(f"{command}: exit status {status}\n{what}")
        return what.strip()

    def state(self) -> str:
        if self.process.poll() is not None:
            return f"qemu has ended with status {self.process.returncode}\n"
        # A guest whose kernel hangs shows only its registers.
        return (f"{run('ps', '-L', '-o', 'lwp,stat,time,etime,wchan', '-p', str(self.process.pid))}\n"
                f"{ask(self.monitor, 'info registers', b'MM15=')}\n{ask(self.second_shell, SHOW_STATE, b'ENDED:')}")

    def signal(self, number):
        self.process.send_signal(number)

    def stop(self):
        self.process.kill()
        self.process.communicate()
