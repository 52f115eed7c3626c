#!/usr/bin/env python3
"""Runs on each node of a cluster for beside-gfs2: share_volume.py SERVER|- LOCK_WORKLOAD FILES SECONDS.

SERVER is mount.corral, which mounts /dev/ubda first, or passthrough_ll, which shows what is mounted. Prints what this node did a second, a metric a line.
"""

import os
import select
import subprocess
import sys
import time

ROOT = "/mnt/gfs2"
SHOWN_AGAIN = "/run/passthrough"
NODE, NODES = int(os.environ["NODE"]), int(os.environ["NODES"])


def barrier(name):
    subprocess.run(["barrier", name], check=True)


def mount_corral(server):
    subprocess.run([server, "-o", f"noatime,node=node{NODE},addr=10.77.0.{NODE}", "/dev/ubda", ROOT], check=True)


def show_again(server):
    """The mounted volume by passthrough_ll, which keeps nothing; returns the running server."""
    os.mkdir(SHOWN_AGAIN)
    with open("/proc/self/mounts") as mounts:
        changes = select.poll()
        changes.register(mounts, select.POLLPRI)
        running = subprocess.Popen([server, "-f", "-o", f"source={ROOT},cache=never,timeout=0", SHOWN_AGAIN])
        while not os.path.ismount(SHOWN_AGAIN):
            changes.poll()
    return running


def traffic():
    """The time, the packets that this node has sent, and its disk reads, writes and flushes."""
    with open("/sys/class/net/vec0/statistics/tx_packets") as packets, open("/sys/block/ubda/stat") as disk:
        fields = [int(word) for word in disk.read().split()]
        return time.monotonic(), int(packets.read()), fields[0] + fields[4] + fields[15]


def settle():
    """Writes what is cached, so that each phase pays for its own changes."""
    subprocess.run(["sync", "."], check=True)
    subprocess.run(["sync", "-f", "."], check=True)


def together(metric, users, work):
    """What `work` counts on the first `users` nodes, while the others wait; each counts its own."""
    settle()
    barrier(f"{metric} begins")
    before = traffic()
    if NODE <= users:
        count = work()
        print(f"{metric} {count / (time.monotonic() - before[0]):.1f}\n{metric}_operations {count}", flush=True)
        settle()
    barrier(f"{metric} ends")
    for name, now, then in zip(("seconds", "packets", "commands"), traffic(), before):
        print(f"{metric}_{name} {now - then:.3f}", flush=True)


def idle():
    time.sleep(5)
    return 0


def cached_reads(directory, passes):
    def work():
        names = os.listdir(directory)
        for name in names * passes:
            with open(f"{directory}/{name}", "rb", buffering=0) as file:
                file.read(4096)
        return len(names) * passes
    return work


def creates(folder, files):
    def work():
        for number in range(files):
            os.close(os.open(f"{folder}/{NODE}-{number}", os.O_CREAT | os.O_EXCL | os.O_WRONLY))
        return files
    return work


def appends(path, records):
    def work():
        file = os.open(path, os.O_APPEND | os.O_WRONLY)
        for _ in range(records):
            os.write(file, b"x" * 63 + b"\n")
        os.close(file)
        return records
    return work


def bounces(path, seconds):
    """Each node adds to a number in the file whenever it is its turn."""
    def work():
        file = os.open(path, os.O_RDWR)
        count, end = 0, time.monotonic() + seconds
        while time.monotonic() < end:
            number = int.from_bytes(os.pread(file, 8, 0), "little")
            if number % 2 == NODE - 1:
                os.pwrite(file, (number + 1).to_bytes(8, "little"), 0)
                count += 1
        os.close(file)
        return count
    return work


def listing(folder, seconds):
    """Node 1 lists with attributes what node 2 keeps changing."""
    names = os.listdir(folder)

    def lists():
        count, end = 0, time.monotonic() + seconds
        while time.monotonic() < end:
            for entry in os.scandir(folder):
                entry.stat()
                count += 1
        return count

    def changes():
        changed, end = 0, time.monotonic() + seconds
        while time.monotonic() < end:
            os.utime(os.path.join(folder, names[changed * 7919 % len(names)]))
            changed += 1
        return 0
    return lists if NODE == 1 else changes


def locks(program, seconds):
    """In place of counting: the program says how often it took a lock."""
    def work():
        done = subprocess.run([program, "locked", str(seconds), "2"], check=True,
                              stdout=subprocess.PIPE, text=True)
        return round(float(done.stdout.split()[0]) * seconds)
    return work


def measure(lock_workload, files, seconds):
    if NODE == 1:
        for folder in ("alone", "two", "three", "listed"):
            os.mkdir(folder)
        for number in range(files * 3):
            open(f"listed/{number}", "w").close()
        for name in ("log", "bounced", "locked"):
            with open(name, "wb") as file:
                file.write(bytes(8))
    barrier("prepared")
    os.mkdir(f"own{NODE}")
    together("idle", NODES, idle)
    together("creates_apart", NODES, creates(f"own{NODE}", files))
    together("first_reads", 2, cached_reads("listed", 1))
    together("cached_reads", 2, cached_reads("listed", 3))
    together("creates_1_node", 1, creates("alone", files))
    together("creates_2_nodes", 2, creates("two", files))
    together("creates_3_nodes", 3, creates("three", files))
    together("appends_2_nodes", 2, appends("log", files))
    together("write_bounces_2_nodes", 2, bounces("bounced", seconds))
    together("listing_while_changed", 2, listing("listed", seconds))
    together("fcntl_locks_2_nodes", 2, locks(lock_workload, seconds))


def main():
    server, lock_workload, files, seconds = sys.argv[1], sys.argv[2], int(sys.argv[3]), float(sys.argv[4])
    root, running = ROOT, None
    if server != "-":
        subprocess.run(["modprobe", "-d", "/run/mr", "fuse"], check=True)
        if os.path.basename(server) == "mount.corral":
            mount_corral(server)
        else:
            root, running = SHOWN_AGAIN, show_again(server)
    barrier("mounted by FUSE")
    os.chdir(root)
    measure(lock_workload, files, seconds)
    if server != "-":
        os.chdir("/")
        subprocess.run(["umount", root], check=True)
    if running is not None:
        running.wait()


if __name__ == "__main__":
    main()
