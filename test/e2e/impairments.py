"""Partial faults for real mounts: a slow iSCSI target, and hosts that lose packets."""

import contextlib
import queue
import socket
import threading
import time
from collections.abc import Iterator, Sequence

from support import run

SCSI_COMMAND = 1


@contextlib.contextmanager
def dropping(host: Sequence[str], packets: str, hooks: Sequence[str] = ("input", "postrouting")) -> Iterator[None]:
    """The host drops those packets of the cluster's port that match the nft expression."""
    rules = "".join(f"tcp {end} 7007 {packets} drop; " for end in ("sport", "dport"))
    chains = "".join(f"chain on_{hook} {{ type filter hook {hook} priority 0; {rules} }}; " for hook in hooks)
    run(*host, "nft", f"table inet lossy {{ {chains} }}")
    try:
        yield
    finally:
        run(*host, "nft", "delete table inet lossy")


def at_random(percent: int) -> str:
    return f"numgen random mod 100 < {percent}"


class SlowTarget:
    """An iSCSI proxy. All hosts share its limits, and it serves their commands in the order of arrival."""

    def __init__(self, address: str, target_port: int) -> None:
        self.iops = self.bytes_per_second = float("inf")
        self.target = (address, target_port)
        self.latency = self.free_at = 0.0
        self.lock = threading.Lock()
        self.server = socket.create_server((address, 0))
        self.port: int = self.server.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    @contextlib.contextmanager
    def limited(self, iops: float, bytes_per_second: float) -> Iterator[None]:
        self.iops, self.bytes_per_second = iops, bytes_per_second
        try:
            yield
        finally:
            self.iops = self.bytes_per_second = float("inf")

    def stop(self) -> None:
        self.server.shutdown(socket.SHUT_RDWR)
        self.server.close()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.server.accept()[0],), daemon=True).start()

    def serve(self, host: socket.socket) -> None:
        waiting: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
        with contextlib.suppress(OSError), host, socket.create_connection(self.target) as target:
            for end in (host, target):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.reply, args=(target, host), daemon=True).start()
            threading.Thread(target=self.receive, args=(host, waiting), daemon=True).start()
            while (request := waiting.get())[1]:
                if (left := request[0] - time.monotonic()) > 0:
                    time.sleep(left)
                target.sendall(request[1])
            target.shutdown(socket.SHUT_RDWR)

    def receive(self, host: socket.socket, waiting: "queue.SimpleQueue[tuple[float, bytes]]") -> None:
        """RFC 7143, 11.2.1 and 11.3."""
        with contextlib.suppress(OSError), host.makefile("rb") as stream:
            while len(header := stream.read(48)) == 48:
                rest = stream.read(header[4] * 4 + (int.from_bytes(header[5:8], "big") + 3) // 4 * 4)
                is_command = header[0] & 63 == SCSI_COMMAND
                waiting.put((self.book(int.from_bytes(header[20:24], "big")) if is_command else 0, header + rest))
        waiting.put((0, b""))

    def book(self, length: int) -> float:
        with self.lock:
            self.free_at = max(self.free_at, time.monotonic()) + max(1 / self.iops, length / self.bytes_per_second)
            return self.free_at + self.latency

    @staticmethod
    def reply(target: socket.socket, host: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := target.recv(1 << 18):
                host.sendall(data)
        with contextlib.suppress(OSError):
            host.shutdown(socket.SHUT_RDWR)
