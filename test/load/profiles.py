#!/usr/bin/env python3
"""Applications stay safe and running through fences and crashes, with no operator.

Two hosts mount a volume without options. Only the guest's volume has a profile, because the guest must not be killed.

  CORRAL_LOSSES   the number of fences, and of crashes, for each application (20)"""

import contextlib
import json
import os
import random
import re
import shutil
import signal
import socket
import sqlite3
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable, Iterator, Sequence

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path[1:1] = [os.path.join(HERE, "..", directory) for directory in ("e2e", "kernel", "systemd")]

import hosts  # type: ignore[import]  # noqa: E402
import support  # noqa: E402
from cluster import RECOVERY_SECONDS, Network  # noqa: E402
from handovers import GUEST_STEP, SLOTS, repeating  # noqa: E402
from iscsi import TARGET, Target, free_port  # noqa: E402
from machines import Kernel, Machine, make_root  # type: ignore[import]  # noqa: E402
from support import run, tool, wait_until  # noqa: E402
from units import Writer, ask, read  # type: ignore[import]  # noqa: E402

LOSSES = int(os.environ.get("CORRAL_LOSSES", "20"))
POSTGRESQL_UNIT = """[Unit]
StartLimitIntervalSec=0
[Service]
User=postgres
ExecStart={programs}/postgres -D /mydata/pg -h *
Restart=always
"""
BROKER_SETTINGS = """<beans xmlns="http://www.springframework.org/schema/beans"
  xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
  xsi:schemaLocation="http://www.springframework.org/schema/beans
    http://www.springframework.org/schema/beans/spring-beans.xsd
    http://activemq.apache.org/schema/core http://activemq.apache.org/schema/core/activemq-core.xsd">
  <broker xmlns="http://activemq.apache.org/schema/core" useJmx="false" brokerName="pair" dataDirectory="{local}">
    <persistenceAdapter><kahaDB directory="{store}" journalMaxFileLength="4mb"/></persistenceAdapter>
    <transportConnectors><transportConnector uri="stomp://127.0.0.1:{port}"/></transportConnectors>
  </broker>
</beans>
"""
ORDERS = """import sqlite3, sys, time
database = sqlite3.connect(sys.argv[1] + "/db", timeout=60, isolation_level=None)
database.execute("PRAGMA synchronous=EXTRA")
for _ in range(100):
    number = database.execute("INSERT INTO orders DEFAULT VALUES").lastrowid
    with open(sys.argv[2], "a") as results:
        print(number, file=results)
    time.sleep(0.02)
"""
LOGGER = "for line in $(seq 40); do echo $$-$line >> $0/log || exit; sleep 0.05; done; sync $0/log"
# It keeps its offset for as long as its descriptor works, and starts over after an error.
SHIPPER = """import sys, time
with open(sys.argv[2]) as results:
    shipped = set(results.read().split())
with open(sys.argv[1] + "/log") as log, open(sys.argv[2], "a", buffering=1) as results:
    for _ in range(300):
        for line in set(log.read().replace("\\0", " ").split()) - shipped:
            print(line, file=results)
        time.sleep(0.05)
"""
# A lock is broken only if no script runs that has made it: the local flock shows that. A script whose lock or copy was
# rolled back finds out too late, unless it is killed.
LOCKED_SCRIPT = """set -e
exec 9> $1.owners
flock -s 9
if ! mkdir $0/lock; then
  flock -u 9
  if flock -n 9; then rm -r $0/lock; fi
  sleep 0.1; exit
fi
echo $$ > $1.$$; timeout 60 cp $1.$$ $0/lock/copy
sleep 0.5
until ls $0/ > $1.$$.names; do sleep 0.1; done
grep -qx lock $1.$$.names || echo stolen >> $1
copy=$(cat $0/lock/copy); [ "$copy" = $$ ] || echo stolen >> $1
mv $0/lock/copy $0/$$; sync $0; rm $1.$$
echo $$ >> $1
rmdir $0/lock
"""


class Host:
    """A network namespace and a host name. Its mount and its applications are visible on this machine."""

    def __init__(self, test: "ProfileTest", number: int) -> None:
        self.root = os.path.join(test.directory, f"mnt{number}")
        os.mkdir(self.root)
        run(*test.network.inside(number), "unshare", "--uts", "sh", "-c", f'hostname host{number} && exec "$@"', "-",
            tool("mount.corral"), test.device(number), self.root)
        test.addCleanup(run, "umount", "-l", self.root, check=False)

    def run(self, *command: str, check: bool = True) -> str:
        return str(run(*command, check=check).stdout)

    def corral(self, command: str) -> str:
        return self.run(tool("corral"), command, "--json", self.root, check=False)

    def mount_process(self) -> int:
        return int(json.loads(self.corral("status"))["mount"]["pid"])

    def events(self, name: str) -> list[object]:
        """Empty while no process serves the mount."""
        events = json.loads(self.corral("events") or "{}").get("events", [])
        return [event for event in events if event["event"] == name]


class SystemdHost(Host):
    """A container with its own systemd."""

    def __init__(self, test: "ProfileTest", number: int) -> None:
        self.root = "/mydata"
        self.address = f"{test.network.subnet}.{number + 1}"
        self.container = hosts.Host(f"host{number}", test.network.names[number - 1])
        test.addCleanup(self.container.remove)
        self.container.start()
        self.run("mkdir", self.root)
        self.run("mount", "-t", "corral", test.device(number), self.root)

    def run(self, *command: str, check: bool = True) -> str:
        return str(self.container.run(*command, check=check).stdout)

    def corral(self, command: str) -> str:
        return self.run("corral", command, "--json", self.root, check=False)

    def mount_process(self) -> int:
        """Translates the PID from the container's namespace."""
        inner = super().mount_process()
        for process in run("pgrep", "--ns", self.container.leader, "--nslist", "pid").stdout.split():
            if re.search(rf"^NSpid:.*\s{inner}$", read(process, "status"), re.MULTILINE):
                return int(process)
        raise AssertionError(f"the container has no process {inner}")


class ProfileTest(unittest.TestCase):
    profile = ""

    def setUp(self):
        self.directory = tempfile.mkdtemp(prefix="corral-profiles-")
        self.addCleanup(shutil.rmtree, self.directory)
        os.chmod(self.directory, 0o755)
        self.image = os.path.join(self.directory, "volume.img")
        run("truncate", "-s", "1G", self.image)
        run(tool("mkfs.corral"), "-q", "-t", "test:profiles", "-j", "3",
            *(["--for", self.profile] if self.profile else []), self.image)
        self.network = Network(2)
        self.addCleanup(self.network.end)
        self.target = Target(self.image, f"{self.network.subnet}.1")
        self.addCleanup(self.target.stop)

    def device(self, number: int) -> str:
        portal = f"{self.target.address}:{self.target.port}"
        return f"iscsi://{portal}/{TARGET}/1?initiator=iqn.2026-11.corral.test:host{number}"

    def strike(self, victim: Host, other: Host, crashes: bool) -> None:
        recovered, rejoined = other.events("recovered")[-1:], victim.events("rejoined")[-1:]
        process = victim.mount_process()
        os.kill(process, signal.SIGKILL if crashes else signal.SIGSTOP)
        try:
            wait_until(lambda: other.events("recovered")[-1:] != recovered, "the recovery", RECOVERY_SECONDS)
        finally:
            if not crashes:
                os.kill(process, signal.SIGCONT)
        wait_until(lambda: victim.events("rejoined")[-1:] not in (rejoined, []), "the rejoin", 90)

    def lose(self, roles: Callable[[], tuple[Host, Host]], acknowledged: Callable[[], int]) -> None:
        """`roles` returns the host that runs the application, and the other one."""
        for loss in range(2 * LOSSES + 1):
            before = acknowledged()
            wait_until(lambda: acknowledged() > before + 2, f"the application works after {loss} losses", 180)
            if loss < 2 * LOSSES:
                time.sleep(random.uniform(0, 1.5))
                self.strike(*roles(), crashes=loss % 4 in (1, 2))
        print(f"{self.id()}: {acknowledged()} writes were acknowledged in {2 * LOSSES} losses", flush=True)

    def finish(self, *pair: Host) -> None:
        for host in pair:
            host.run("umount", host.root)
        wait_until(lambda: run(tool("fsck.corral"), "-n", self.image, check=False).returncode != 8, "the nodes leave")
        run("fsck.gfs2", "-n", self.image)


class Database(ProfileTest):
    def test_postgresql_under_systemd(self):
        one, two = SystemdHost(self, 1), SystemdHost(self, 2)
        programs = one.run("sh", "-c", "echo /usr/lib/postgresql/*/bin").strip()
        one.run("install", "-d", "-o", "postgres", "-m", "700", "/mydata/pg")
        one.run("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", f"{programs}/initdb", "/mydata/pg")
        one.run("sh", "-c", f"echo host all all {self.network.subnet}.0/24 trust >>/mydata/pg/pg_hba.conf")
        one.run("sync", one.root)
        with self.server(one, programs):
            ask(one.address, "CREATE TABLE rows (number integer PRIMARY KEY)")
            writer = Writer(one.address)
            self.addCleanup(setattr, writer, "ended", True)
            self.lose(lambda: (one, two), lambda: len(writer.answers))
            writer.ended = True
            writer.join()
        with self.server(two, programs):
            stored = set(map(int, ask(two.address, "SELECT number FROM rows").split()))
        self.assertEqual({number for _, number in writer.answers} - stored, set())
        self.finish(one, two)

    @contextlib.contextmanager
    def server(self, host: SystemdHost, programs: str) -> Iterator[None]:
        host.container.write("etc/systemd/system/pg.service", POSTGRESQL_UNIT.format(programs=programs))
        host.run("systemctl", "start", "pg")
        try:
            wait_until(lambda: run("pg_isready", "-h", host.address, check=False).returncode == 0,
                       "PostgreSQL starts", 120)
            yield
        except BaseException:
            print(host.run("journalctl", "-n", "100"))
            raise
        host.run("systemctl", "stop", "pg")


class Guest(ProfileTest):
    profile = "vm"

    def test_a_guest_sees_no_error(self):
        one, two = Host(self, 1), Host(self, 2)
        kernel = Kernel("bookworm")
        initramfs = make_root(kernel, ("configfs", "virtio_pci", "virtio_blk"), [])
        self.addCleanup(shutil.rmtree, os.path.dirname(initramfs))
        run("truncate", "-s", f"{SLOTS * 64}K", f"{one.root}/disk")
        run("sync", one.root)
        guest = Machine(kernel, initramfs, disks=[f"{one.root}/disk"], cache="none")
        steps = []
        with contextlib.ExitStack() as stack:
            stack.callback(guest.stop)
            with repeating(lambda count: steps.append(guest.run(GUEST_STEP.format(slot=count % SLOTS)))):
                self.lose(lambda: (one, two), lambda: len(steps))
            written = min(len(steps), SLOTS)
            expected = guest.run(f"for at in $(seq 0 {written - 1}); do cat data$at; done | md5sum")
        stored = run("sh", "-c", f"head -c {written * 64}K {two.root}/disk | md5sum").stdout
        self.assertEqual(stored.strip(), expected.strip())
        self.finish(one, two)


class Broker:
    """ActiveMQ on one host. It listens only while it holds the lock of the shared store."""

    def __init__(self, host: Host, local: str) -> None:
        self.host, self.local, self.port = host, local, free_port()
        self.process: subprocess.Popen[bytes] | None = None
        run("install", "-d", "-o", "activemq", local)
        with open(f"{local}/broker.xml", "w") as settings:
            settings.write(BROKER_SETTINGS.format(local=local, store=f"{host.root}/store", port=self.port))

    def keep_running(self, _turn: int) -> None:
        """Does what Restart=always does."""
        if self.process is None or self.process.poll() is not None:
            command = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
                       "-Dactivemq.home=/usr/share/activemq", f"-Dactivemq.base={self.local}",
                       "-jar", "/usr/share/activemq/bin/activemq.jar", "start", f"xbean:file:{self.local}/broker.xml"]
            with open(f"{self.local}/log", "ab") as log:
                self.process = subprocess.Popen(command, user="activemq", cwd="/", stdin=subprocess.DEVNULL, stdout=log,
                                                stderr=log)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()


class Stomp:
    """A connection in STOMP 1.0, whose frames end with a NUL."""

    def __init__(self, connection: socket.socket) -> None:
        self.connection, self.received = connection, b""
        self.send("CONNECT")
        self.receive("CONNECTED")

    def send(self, command: str, *headers: str, body: str = "") -> None:
        self.connection.sendall("\n".join([command, *headers, "", body]).encode() + b"\0")

    def receive(self, command: str) -> str:
        """Returns the body."""
        while b"\0" not in self.received:
            more = self.connection.recv(65536)
            if not more:
                raise ConnectionError("the broker has closed the connection")
            self.received += more
        frame, _, self.received = self.received.partition(b"\0")
        head, _, body = frame.decode().lstrip("\n").partition("\n\n")
        if not head.startswith(command):
            raise ConnectionError(head)
        return body

    def publish(self, body: str) -> None:
        self.send("SEND", "destination:/queue/work", "persistent:true", "receipt:1", body=body)
        self.receive("RECEIPT")


class Files(ProfileTest):
    brokers: list[Broker]
    acknowledged: list[str]
    master: int

    def produce(self, turn: int) -> None:
        """Tries both brokers, so that a second master would get messages too."""
        for index, broker in enumerate(self.brokers):
            address = ("127.0.0.1", broker.port)
            with contextlib.suppress(OSError), socket.create_connection(address, timeout=2) as connection:
                stomp = Stomp(connection)
                for number in range(5):
                    stomp.publish(f"{turn}-{index}-{number}")
                    self.acknowledged.append(f"{turn}-{index}-{number}")
                    self.master = index

    def consume(self) -> set[str]:
        with socket.create_connection(("127.0.0.1", self.brokers[self.master].port), timeout=120) as connection:
            stomp = Stomp(connection)
            stomp.publish("last")
            stomp.send("SUBSCRIBE", "destination:/queue/work", "ack:auto")
            return set(iter(lambda: stomp.receive("MESSAGE"), "last"))

    def test_activemq_with_a_shared_store(self):
        pair = [Host(self, 1), Host(self, 2)]
        run("install", "-d", "-o", "activemq", f"{pair[0].root}/store")
        run("sync", pair[0].root)
        self.brokers = [Broker(host, f"{self.directory}/broker{index}") for index, host in enumerate(pair)]
        self.acknowledged, self.master = [], 0
        with contextlib.ExitStack() as stack:
            for broker in self.brokers:
                stack.callback(broker.kill)
                stack.enter_context(repeating(broker.keep_running))
            try:
                with repeating(self.produce):
                    self.lose(lambda: (pair[self.master], pair[1 - self.master]), lambda: len(self.acknowledged))
                self.assertEqual(set(self.acknowledged) - self.consume(), set())
            except BaseException:
                print(run("tail", "-n", "40", *(f"{broker.local}/log" for broker in self.brokers)).stdout)
                raise
        self.finish(*pair)


class Scripts(ProfileTest):
    """Each job runs in a session of its own, and is started again when it has ended, as by cron or systemd."""

    def setUp(self):
        super().setUp()
        self.pair = [Host(self, 1), Host(self, 2)]
        self.results = f"{self.directory}/results"
        run("touch", self.results)

    def lines(self) -> list[str]:
        with open(self.results) as results:
            return results.read().split()

    def run_through_losses(self, *jobs: tuple[Host, list[str]]) -> None:
        """A job gets the mount point and the local file for its results, and must end by itself within seconds."""
        with contextlib.ExitStack() as stack:
            for host, command in jobs:
                def start(_turn: int, words: Sequence[str] = (*command, host.root, self.results)) -> None:
                    run(*words, check=False, start_new_session=True, timeout=300)
                stack.enter_context(repeating(start))
            self.lose(lambda: (self.pair[0], self.pair[1]), lambda: len(self.lines()))

    def test_sqlite_gives_no_order_number_twice(self):
        run(sys.executable, "-c", "import sqlite3, sys; sqlite3.connect(sys.argv[1]).execute("
            "'CREATE TABLE orders (number INTEGER PRIMARY KEY)')", f"{self.pair[0].root}/db")
        run("sync", self.pair[0].root)
        self.run_through_losses(*((host, [sys.executable, "-c", ORDERS]) for host in self.pair))
        with contextlib.closing(sqlite3.connect(f"{self.pair[1].root}/db")) as database:
            self.assertEqual(database.execute("PRAGMA integrity_check").fetchall(), [("ok",)])
            stored = {str(number) for number, in database.execute("SELECT number FROM orders")}
        self.assertEqual(len(self.lines()), len(set(self.lines())))
        self.assertEqual(set(self.lines()) - stored, set())
        self.finish(*self.pair)

    def test_a_log_shipper_skips_no_line(self):
        one, two = self.pair
        run("sh", "-c", "touch $0/log; sync $0", one.root)
        self.run_through_losses((one, ["sh", "-c", LOGGER]), (one, [sys.executable, "-c", SHIPPER]))
        run("sync", f"{one.root}/log", check=False)
        run(sys.executable, "-c", SHIPPER, one.root, self.results)
        with open(f"{two.root}/log") as log:
            self.assertEqual(set(log.read().replace("\0", " ").split()) - set(self.lines()), set())
        self.finish(*self.pair)

    def test_scripts_with_a_mkdir_lock(self):
        self.run_through_losses(*((host, ["sh", "-c", LOCKED_SCRIPT]) for host in self.pair))
        lines = self.lines()
        self.assertNotIn("stolen", lines)
        for line in lines:
            with open(f"{self.pair[1].root}/{line}") as archived:
                self.assertEqual(archived.read(), line + "\n")
        self.finish(*self.pair)


if __name__ == "__main__":
    support.main()
