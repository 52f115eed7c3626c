#!/usr/bin/env python3
"""Which processes a fence or crash ends, and which it must not end."""

import contextlib
import errno
import json
import os
import pty
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence

import support
from cluster import assert_logged, read, write
from handover import process_of
from lost_changes import NEW, OLD, LossTest, fsync_error, lost, overwrite
from support import run, tool, wait_until

AS_USER = "setpriv --reuid 4001 --regid 4001 --clear-groups"
AS_OTHER = "setpriv --reuid 4002 --regid 4002 --clear-groups"
# A script reports its PID, and then waits.
READY = "echo $$; exec sleep 600"


def runs(process: int) -> bool:
    with contextlib.suppress(OSError):
        return read(f"/proc/{process}/stat").rsplit(b") ", 1)[1][:1] not in b"ZT"
    return False


class JobTest(LossTest):
    def begin(self, *options: str) -> None:
        os.chmod(self.folder, 0o755)
        victim, _ = self.start(*options)
        os.chmod(victim.root, 0o777)
        for name in ("lock", "file"):
            write(victim.path(name), OLD)
            os.chmod(victim.path(name), 0o666)
        run("sync", victim.root)

    def track(self, process: int) -> int:
        handle = os.pidfd_open(process)

        def end() -> None:
            with contextlib.suppress(ProcessLookupError):
                signal.pidfd_send_signal(handle, signal.SIGKILL)
            os.close(handle)
            wait_until(lambda: not runs(process), "the exit")

        self.files.callback(end)
        return process

    def script(self, text: str, reports: int = 1, pass_fds: Sequence[int] = ()) -> list[int]:
        """Runs in a session of its own, in the victim's root. Returns the PIDs that it prints."""
        process = subprocess.Popen(["sh", "-c", text], cwd=self.victim.root, stdin=subprocess.DEVNULL,
                                   stdout=subprocess.PIPE, start_new_session=True, pass_fds=pass_fds)
        self.files.enter_context(process)
        self.files.callback(process.kill)
        assert process.stdout
        return [self.track(int(process.stdout.readline())) for _ in range(reports)]

    def check(self, ended: dict[str, list[int]], spared: dict[str, list[int]]) -> None:
        self.assertEqual({name: [runs(one) for one in group] for name, group in {**ended, **spared}.items()},
                         {name: [name in spared] * len(group) for name, group in {**ended, **spared}.items()},
                         self.victim.said()[-4000:])

    def reasons(self) -> dict[int, str]:
        events = json.loads(run(tool("corral"), "events", "--json", self.victim.root).stdout)["events"]
        return {one["process"]: one["reason"] for event in events if event["event"] == "killed"
                for one in event["processes"]}


class Fence(JobTest):
    def test_the_script_of_an_exited_writer_is_ended(self):
        self.begin()
        spared = {"synced": self.script(f"cp /etc/passwd synced; sync .; {READY}"),
                  "reader": self.script(f"cat file > /dev/null; {READY}")}
        ended = {
            "cp": self.script(f"cp /etc/passwd one; {READY}"),
            "wrappers": self.script(f"timeout 60 nice sh -c 'cp /etc/passwd two; true'; {READY}"),
            "mkdir lock": self.script(f"mkdir guard; sleep 600 & echo $!; {READY}", 2),
            "orphan": self.script("cp /etc/passwd three; sleep 600 & echo $!"),
            "orphaned wrapper": self.script(f"timeout 60 cp /etc/passwd eight; timeout 600 sh -c '{READY}' &"),
            "wrapper of a subshell": self.script(f"mkdir nine; (timeout 600 sh -c '{READY}' &); {READY}", 2),
            "exited in the background": self.script(f"sleep 600 & echo $!; cp /etc/passwd four & wait $!; {READY}", 2),
            "awaited": self.script("echo $$; sh -c 'mkdir five; echo $$; exec sleep 600' & wait", 2),
            "container": self.script("unshare --pid --fork sh -c 'mkdir six; read -r pid rest < /proc/self/stat; "
                                     "echo $pid; exec sleep 600'"),
        }
        manager, sibling, server = self.script(f"echo $$; sleep 600 & echo $!; sh -c 'mkdir seven; {READY}' & wait", 3)
        self.lose()
        self.check({**ended, "server": [server]}, {**spared, "manager": [manager, sibling]})
        reasons = self.reasons()
        self.assertLessEqual({server, *sum(ended.values(), [])}, set(reasons))
        self.assertRegex(reasons[ended["cp"][0]], r"^process \d+ of its job lost changes$")
        assert_logged(f"killed process {ended['cp'][0]} (sleep) of user 0, because process ", self.victim)
        self.finish()

    def test_a_manager_that_has_killed_its_waiting_writer_is_spared(self):
        self.begin()
        program = ("import os, signal; signal.pthread_sigmask(0, [signal.SIGUSR1]); os.mkdir('made'); "
                   "print(os.getpid(), flush=True); signal.sigwait([signal.SIGUSR1]); os.stat('file')")
        write(self.other.path("file"), OLD)
        manager, sibling, writer = self.script(f'echo $$; sleep 600 & echo $!; python3 -c "{program}" & wait', 3)
        holder = process_of(self.other.root)
        os.kill(holder, signal.SIGSTOP)
        try:
            os.kill(writer, signal.SIGUSR1)
            wait_until(lambda: b"request_wait_answer" in read(f"/proc/{writer}/wchan"), "the stat waits for the glock")
            os.kill(writer, signal.SIGKILL)
            wait_until(lambda: not runs(writer), "the writer exits")
        finally:
            os.kill(holder, signal.SIGCONT)
        ended = self.script(f"mkdir control; {READY}")
        self.lose()
        self.check({"control": ended}, {"manager": [manager, sibling]})
        self.assertFalse(os.path.exists(self.other.path("made")))
        self.finish()

    def test_a_node_that_stays_withdrawn_ends_its_jobs(self):
        self.begin()
        spared = {"reader": self.script(f"exec 7< file; {READY}")}
        ended = {"cp": self.script(f"cp /etc/passwd one; {READY}"),
                 "lock": self.script(f"exec 9< lock; flock 9; {READY}"),
                 "descriptor": self.script(f"exec 9>> file; {READY}")}
        support.shut_down(self.open(self.victim.root), 2)
        wait_until(lambda: not any(map(runs, sum(ended.values(), []))), "the kills")
        self.check(ended, spared)
        self.assertEqual(read(self.other.path("file")), OLD)
        self.files.close()
        run("umount", self.victim.root)
        self.other.umount()

    def test_only_the_holders_of_a_lock_are_ended(self):
        self.begin()
        for name in ("shell", "daemon"):
            write(self.victim.path(name), b"", sync=True)
        ended = {"flock -o": self.script(f"{AS_USER} flock -o lock sh -c '{READY}'"),
                 "shell": self.script(f"exec 9< shell; flock 9; {READY}"),
                 "daemon": self.script(f"{AS_USER} flock daemon setsid -f sh -c '{READY}'")}
        spared = {"root": self.script(f"exec 7< lock 8< daemon; {READY}"),
                  "same user": self.script(f"exec {AS_USER} sh -c 'exec 7< lock; {READY}'"),
                  "other user": self.script(f"exec {AS_OTHER} sh -c 'exec 7< lock 8< daemon 9< shell; {READY}'"),
                  "has unlocked": self.script(f"exec 9< file; flock -s 9; flock -u 9; {READY}")}
        ended["shared"] = self.script(f"exec 9< file; flock -s 9; {READY}")
        self.lose()
        self.check(ended, spared)
        self.assertIn("lost a file lock", self.reasons()[ended["shell"][0]])
        self.finish()

    def test_nobody_gets_somebody_else_killed(self):
        self.begin()
        work = "sh -c 'mkdir $$; echo $$; exec sleep 600'"
        # A batch scheduler runs the jobs of two users, and two jobs of one, in its own process group.
        scheduler, *others, batch_job = self.script(
            f"echo $$; {AS_OTHER} sleep 600 & echo $!; {AS_USER} sleep 600 & echo $!; {AS_USER} {work}; true", 4)
        # cron and sshd give root's commands a session of their own.
        cron, cron_job = self.script(f"echo $$; setsid -w {work}; exec sleep 600", 2)
        # A daemon's own loss does not end its users' sessions.
        sshd, session = self.script(f"mkdir log; echo $$; setsid {AS_USER} sh -c '{READY}' & wait", 2)
        ours, theirs = socket.socketpair()
        with ours, theirs:
            python = "/usr/bin/python3 -c 'import os, socket, time; s = socket.socket(fileno={}); {}; time.sleep({})'"
            self.script("echo $$; exec " + AS_USER + " " + python.format(
                theirs.fileno(), 'socket.send_fds(s, [b"x"], [os.open("file", os.O_WRONLY)])', 600),
                pass_fds=[theirs.fileno()])
            receiver = self.script("exec " + python.format(
                ours.fileno(), "socket.recv_fds(s, 1, 1); print(os.getpid(), flush=True)", 600),
                pass_fds=[ours.fileno()])
        # runuser stops itself when its child stops.
        wrapper, wrapped = self.script(f"echo $$; exec runuser -u nobody -- {work}", 2)
        self.lose()
        wait_until(lambda: not os.path.exists(f"/proc/{wrapped}"), "runuser reaps its child")
        self.assertNotIn(wrapper, self.reasons())
        self.check({"jobs": [batch_job, cron_job, sshd]},
                   {"other jobs": others, "cron": [cron], "session": [session], "given a descriptor": receiver})
        self.assertNotIn(scheduler, self.reasons())
        self.finish()

    def test_a_container_runtime_is_not_ended(self):
        tops = run("findmnt", "-rno", "TARGET", "-t", "cgroup2", check=False).stdout.split()
        if not tops or not os.access(tops[0], os.W_OK):
            self.skipTest("there is no writable cgroup2")
        group = os.path.join(tops[0], f"corral-test-{os.getpid()}")
        os.mkdir(group)
        self.addCleanup(os.rmdir, group)
        self.begin()
        runtime, container = self.script(
            f"echo $$; sh -c 'echo $$ > {group}/cgroup.procs; mkdir new; {READY}'; exec sleep 600", 2)
        self.lose()
        self.check({"container": [container]}, {"runtime": [runtime]})
        self.finish()

    def login(self, shell: str, command: str, *arguments: str) -> tuple[int, int]:
        """Returns the shell, and the PID that the command has written to $report."""
        report = os.path.join(self.folder, f"report{len(os.listdir(self.folder))}")
        master, terminal = pty.openpty()
        self.files.callback(os.close, master)
        process = subprocess.Popen(["setsid", "--ctty", shell, "-i", *arguments], stdin=terminal, stdout=terminal,
                                   stderr=terminal, cwd=self.victim.root,
                                   env={"PATH": os.environ["PATH"], "report": report, "HOME": self.folder})
        os.close(terminal)
        self.files.enter_context(process)
        self.track(process.pid)
        os.write(master, command.encode() + b"\n")
        wait_until(lambda: os.path.exists(report) and read(report), "the command runs")
        return process.pid, self.track(int(read(report)))

    def test_a_login_shell_is_ended_only_for_its_own_loss(self):
        self.begin()
        spared, ended = {}, {}
        for shell in ("bash", "dash"):
            # dash opens a command's redirection itself, so that would be its own loss.
            more = "/bin/ls > list; " * (shell == "bash")
            spared[shell] = list(self.login(shell, f"sleep 600 & cp /etc/passwd {shell}; {more}echo $! > $report"))
            login, script = self.login(shell, f"sh -c 'mkdir {shell}.d; echo $$ > $report; exec sleep 600'")
            spared[f"{shell} with a script"], ended[f"script in {shell}"] = [login], [script]
            ended[f"own loss of {shell}"] = [self.login(shell, f"echo x > {shell}.own; echo $$ > $report")[0]]
        spared["with options"] = list(self.login("bash", "mkdir options; echo $$ > $report", "-o", "vi", "-s", "word"))
        self.lose()
        self.check(ended, spared)
        self.finish()

    def test_a_script_on_a_terminal_is_ended(self):
        self.begin()
        path = os.path.join(self.folder, "script")
        write(path, b"mkdir $$; echo $$ > $report; while read -r line; do :; done")
        ended = {"file": list(self.login("bash", "", path)), "-c": list(self.login("bash", "", "-c", f". {path}"))}
        orphan = """timeout 600 sh -c 'echo $$ > $report; exec sleep 600' &"""
        write(path + ".orphan", f"mkdir $$; {orphan}".encode())
        login, ended_orphan = self.login("bash", f"sh {path}.orphan")
        # The commands of a login shell that has exited are orphans too, but no script has started them.
        gone, left = self.login("bash", f"mkdir left; {orphan} disown; exit")
        wait_until(lambda: not runs(gone), "the logout")
        self.lose()
        self.check({**ended, "orphan": [ended_orphan]}, {"login": [login], "left": [left]})
        self.finish()

    def test_the_rejoin_waits_for_a_holder_that_cannot_be_killed(self):
        self.begin()
        reader = self.script(f"exec 7< lock; {READY}")
        holder = self.delay_rejoin()
        with self.rejoining():
            self.strike(self.crashes)
            named = f"or exited: {os.getpid()} ({os.path.basename(sys.executable)[:6]}"
            wait_until(lambda: named in run(tool("corral"), "status", self.victim.root, check=False).stdout,
                       "the status names the holder", 30)
            with contextlib.suppress(OSError):
                holder.close()
        self.check({}, {"reader": reader})
        self.finish()


class Crash(Fence):
    crashes = True


class Isolation(JobTest):
    """The victim's commands hang, so the disk cannot tell it of its fence."""

    def new_node(self):
        node = super().new_node()
        # The commands must not fail while the test waits.
        node.command = [word.replace("recovery=30", "recovery=600") for word in node.command]
        return node

    def check_kill_before_return(self, cut: contextlib.AbstractContextManager) -> None:
        self.begin()
        for name in ("daemon", "open"):
            write(self.victim.path(name), b"", sync=True)
        spared = {"synced": self.script(f"cp /etc/passwd synced; sync .; {READY}"),
                  "reader": self.script(f"exec 7< lock 8< file; {READY}")}
        ended = {"cp": self.script(f"cp /etc/passwd copy; {READY}"),
                 "lock": self.script(f"flock -o lock sh -c '{READY}'"),
                 "daemon": self.script(f"exec 9< daemon; flock 9; exec setsid -f sh -c '{READY}'"),
                 "descriptor": self.script(f"exec 7>> open; {READY}")}
        manager, sibling, server = self.script(f"echo $$; sleep 600 & echo $!; sh -c 'mkdir new; {READY}' & wait", 3)
        ended["server"], spared["manager"] = [server], [manager, sibling]
        with self.rejoining(), cut:
            self.wait_for_recovery(self.other)
            self.assertNotIn("copy", os.listdir(self.other.root))
            wait_until(lambda: not any(map(runs, sum(ended.values(), []))), "the exits", 60)
            self.assertNotIn("no longer a cluster member", self.victim.said())
        self.check(ended, spared)
        self.assertRegex(self.reasons()[ended["cp"][0]], r"^process \d+ of its job may have lost changes$")
        self.finish()

    @contextlib.contextmanager
    def unplugged(self) -> Iterator[None]:
        run("ip", "link", "set", self.network.wire(2), "down")
        try:
            yield
        finally:
            run("ip", "link", "set", self.network.wire(2), "up")

    @contextlib.contextmanager
    def without_disk(self, *numbers: int) -> Iterator[None]:
        hosts = ", ".join(f"{self.network.subnet}.{number + 1}" for number in numbers)
        run("nft", f"table inet array {{ chain input {{ type filter hook input priority 0; ip saddr {{ {hosts} }} "
                   f"tcp dport {self.target.port} drop; }}; }}")
        try:
            yield
        finally:
            run("nft", "delete table inet array")

    def test_without_disk_and_network(self):
        self.check_kill_before_return(self.unplugged())

    def test_without_disk(self):
        self.check_kill_before_return(self.without_disk(2))

    def test_an_outage_of_the_array_kills_nothing(self):
        self.begin()
        spared = {"cp": self.script(f"cp /etc/passwd copy; {READY}"),
                  "lock": self.script(f"flock -o lock sh -c '{READY}'")}
        with self.without_disk(1, 2):
            # This message follows a command timeout, which is over twice the failure timeout.
            wait_until(lambda: "still retrying" in self.victim.said(), "a long outage", 60)
        run("sync", self.victim.root, timeout=120)
        self.assertEqual(read(self.other.path("copy")), read("/etc/passwd"))
        self.check({}, spared)
        self.finish()


class NewMount(JobTest):
    """The supervisor is killed too."""

    def mount_again(self) -> None:
        self.victim.start()
        wait_until(lambda: self.victim.ready() and "file" in run("ls", self.victim.root, check=False).stdout,
                   "the new mount", 90)

    def test_the_record_outlives_the_mount(self):
        self.begin()
        ended = {"script": self.script(f"cp /etc/passwd copy; {READY}"),
                 "holder": self.script(f"exec {AS_USER} flock lock sh -c '{READY}'")}
        spared = {"reader": self.script(f"exec 7< lock; {READY}")}
        overwrite(self.victim.path("file"), NEW)
        self.victim.end()
        self.mount_again()
        self.check(ended, spared)
        self.assertIn(ended["script"][0], self.reasons())
        self.assertIn("lost a file lock", self.reasons()[ended["holder"][0]])
        self.assertEqual(lost(self.victim), {"/": True, "/copy": False, "/file": True})
        self.victim.umount()
        self.mount_again()
        self.assertEqual([fsync_error(self.victim.path("file")) for _ in range(2)], [errno.EIO, 0])
        run(tool("corral"), "lost", "--clear", self.victim.root)
        # A clean unmount loses nothing.
        spared["writer"] = self.script(f"cp /etc/passwd kept; cd /; {READY}")
        self.victim.umount()
        self.mount_again()
        self.assertEqual(lost(self.victim), {})
        self.check({}, spared)
        self.finish()


class SingleNode(support.MountedTest):
    def test_the_next_mount_reports_a_loss(self):
        write(self.path("file"), OLD, sync=True)
        with contextlib.ExitStack() as stack:
            script = stack.enter_context(subprocess.Popen(["sh", "-c", f"echo new 1<> {self.path('file')}; {READY}"],
                                                          stdout=subprocess.PIPE, start_new_session=True))
            stack.callback(script.kill)
            assert script.stdout and script.stdout.readline()
            support.kill_node(self.volume.server())
            wait_until(lambda: not self.volume.processes(), "the exit")
            self.volume.mount()
            self.assertEqual(script.wait(10), -signal.SIGKILL)
        self.assertEqual([fsync_error(self.path("file")) for _ in range(2)], [errno.EIO, 0])


if __name__ == "__main__":
    support.main()
