"""PID 1 of a node, in mount, PID, network, UTS and IPC namespaces of its own. It runs containerd and kubelet.

    node.py DIRECTORY NUMBER

It boots when a line arrives on its standard input, and powers off when that input ends."""

import contextlib
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time

from support import run, wait_until

# kubelet sets these for the whole host unless they already have its values (setupKernelTunables() in
# pkg/kubelet/cm/container_manager_linux.go).
SYSCTLS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
           "kernel/keys/root_maxkeys": 1000000, "kernel/keys/root_maxbytes": 25000000}

CONTAINERD = """version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/shell:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
  disable_cgroup = true
  disable_hugetlb_controller = true
  cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{own}/cni"}}
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    options = {{BinaryName = "{own}/runc"}}
"""


def protect_host(own):
    """The node can change no sysctl but those of its own network, and no cgroup."""
    for name in ("lib", "log"):
        (own / name).mkdir(exist_ok=True)
        run("mount", "--bind", str(own / name), f"/var/{name}")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("mount", "--bind", "-o", "ro", "/proc/sys", "/proc/sys")
    run("mount", "--bind", "/proc/sys/net", "/proc/sys/net")
    run("mount", "-o", "remount,bind,rw", "/proc/sys/net")
    for name, value in SYSCTLS.items():
        stand_in = own / name.replace("/", ".")
        stand_in.write_text(f"{value}\n")
        run("mount", "--bind", str(stand_in), f"/proc/sys/{name}")
    for hierarchy in run("findmnt", "-rn", "-t", "cgroup,cgroup2", "-o", "TARGET").stdout.split():
        run("mount", "-o", "remount,bind,ro", hierarchy)
    run("mount", "--make-rshared", "/")


def configure(own, number):
    # Without the right to make cgroups, runc leaves the containers in its own.
    (own / "runc").write_text(f'#!/bin/sh\nexec {shutil.which("runc")} --rootless=true "$@"\n')
    (own / "runc").chmod(0o755)
    (own / "containerd.toml").write_text(CONTAINERD.format(own=own))
    (own / "cni").mkdir(exist_ok=True)
    (own / "cni/pods.conf").write_text(json.dumps({
        "cniVersion": "0.4.0", "name": "pods", "type": "ptp",
        "ipam": {"type": "host-local", "subnet": f"10.96.{number}.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}))
    (own / "kubelet.json").write_text(json.dumps({
        "kind": "KubeletConfiguration", "apiVersion": "kubelet.config.k8s.io/v1beta1", "healthzPort": 0,
        "cgroupDriver": "cgroupfs", "cgroupsPerQOS": False, "enforceNodeAllocatable": [], "failSwapOn": False,
        "makeIPTablesUtilChains": False, "oomScoreAdj": 0, "resolvConf": "", "volumePluginDir": f"{own}/flex",
        "imageGCHighThresholdPercent": 100, "evictionHard": {"memory.available": "1Mi"},
        "volumeStatsAggPeriod": "5s", "featureGates": {"CSIVolumeHealth": True},
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock"}))


def boot(directory, number):
    own = directory / f"node{number}"
    socket.sethostname(own.name)
    for words in ("link set lo up", f"addr add 10.98.0.1{number}/24 dev eth0", "link set eth0 up",
                  "route add default via 10.98.0.1"):
        run("ip", *words.split())
    protect_host(own)
    configure(own, number)

    def start(*command):
        with open(own / f"{command[0]}.log", "ab") as log:
            subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    start("containerd", "-c", own / "containerd.toml")
    wait_until(lambda: os.path.exists("/run/containerd/containerd.sock"), "containerd starts", 120)
    if not (own / "imported").exists():
        for image in (directory / "images").iterdir():
            run("ctr", "-n", "k8s.io", "images", "import", str(image), timeout=300)
        (own / "imported").touch()
    start("kubelet", "--config", own / "kubelet.json", "--kubeconfig", directory / "kubeconfig",
          "--node-ip", f"10.98.0.1{number}")


def reap():
    while True:
        with contextlib.suppress(ChildProcessError):
            os.wait()
            continue
        time.sleep(0.1)


def processes():
    """The name and the program of every other process of this node."""
    for entry in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if entry.name != "1":
                yield int(entry.name), (entry / "comm").read_text().strip(), os.readlink(entry / "exe")


def power_off():
    """The end of PID 1 would kill each mount together with its guard, and the FUSE connection could stay open. So the
    mounts are ended first, through their supervisors."""
    def all_gone():
        left = list(processes())
        for pid, name, program in left:
            if name == "corral-restart" or "mount.corral" not in program:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        return not left
    wait_until(all_gone, "the node's processes end", 120)


def main():
    assert os.getpid() == 1
    try:
        print("waiting for the network", flush=True)
        if sys.stdin.readline():
            boot(pathlib.Path(sys.argv[1]), int(sys.argv[2]))
            threading.Thread(target=reap, daemon=True).start()
            sys.stdin.read()
    finally:
        power_off()


if __name__ == "__main__":
    main()
