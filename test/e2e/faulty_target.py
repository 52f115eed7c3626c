"""An iSCSI target with one disk in memory, two controllers (a port each), and defects that can be switched on.

It has as much of RFC 7143, SPC-4 and SBC-3 as Corral's initiator uses. One lock serialises all commands."""

import contextlib
import mmap
import socket
import struct
import threading
import time

DEFECTS = {
    "separate_tables": "each controller has its own registrations",
    "shared_nexus": "all initiators are one I_T nexus",
    "no_enforcement": "every nexus may write",
    "no_reservations": "the reservation commands are unknown",
    "late_write": "four writes of a preempted nexus land when the next one registers",
    "stale_cache": "the second controller caches what it reads, and misses the first one's writes",
    "few_registrations": "there is room for three registrations",
    "false_abort_claim": "PREEMPT AND ABORT is claimed and rejected",
    "cache_comes_later": "the write cache is switched on with the first reservation",
    "recovered_errors": "every seventh write ends with RECOVERED ERROR",
    "pool_warning": "the first reservation brings the warning of a thin pool",
    "short_commands": "there are no commands of 16 bytes, WRITE SAME(16) included",
    "no_sense": "every optional command and page is refused without sense data, as istgt refuses some",
    "bad_zeroing": "WRITE SAME leaves its last block out",
    "slow_register": "REGISTER AND IGNORE EXISTING KEY is slow, and a CLEAR meanwhile counts as a lockup, as on LIO",
}
NAMES = "iqn.2026-11.corral.test"
SECTOR = 512
PAGE = 4096
BURST = 262144
CONFLICT = 0x18


class Refusal(Exception):
    def __init__(self, key=0, asc=0, ascq=0, status=2):
        self.status = status
        self.sense = struct.pack(">BxB4xB4xBB4x", 0x70, key, 10, asc, ascq) if status == 2 else b""


def number(data):
    return int.from_bytes(data, "big")


class BareRefusal(Refusal):
    def __init__(self):
        super().__init__()
        self.sense = b""


def is_optional(cdb):
    return cdb[0] in (0x42, 0x5A, 0x93, 0x9E, 0xA3) or cdb[:2] in (b"\x12\x01", b"\x5e\x02")


class Table:
    """Registrations, and a reservation of the type Write Exclusive, Registrants Only."""

    def __init__(self):
        self.keys, self.holder, self.generation = {}, None, 0

    def query(self, action):
        if action == 0:
            data = b"".join(self.keys.values())
        elif action == 1:
            data = self.keys[self.holder] + bytes(5) + b"\x05" + bytes(2) if self.holder else b""
        else:
            return bytes([0, 8, 0, 0x80, 0x20, 0, 0, 0])
        return struct.pack(">II", self.generation, len(data)) + data

    def register(self, nexus, key, room):
        if any(key) and nexus not in self.keys and len(self.keys) >= room:
            raise Refusal(5, 0x55, 4)
        self.keys[nexus] = key
        if not any(key):
            del self.keys[nexus]
            self.holder = None if self.holder == nexus else self.holder

    def preempt(self, nexus, key):
        victims = [other for other, its in self.keys.items() if its == key and other != nexus]
        if not victims:
            raise Refusal(status=CONFLICT)
        self.holder = nexus if self.holder in victims else self.holder
        for victim in victims:
            del self.keys[victim]
        return victims


class FaultyTarget:
    def __init__(self, *defects, mebibytes=32):
        assert set(defects) <= set(DEFECTS)
        self.defects = set(defects)
        self.disk = mmap.mmap(-1, mebibytes << 20)
        self.tables = [Table(), Table()] if "separate_tables" in defects else [Table()] * 2
        self.write_cache = "cache_comes_later" not in defects
        self.read_cache = {}
        self.attentions = {}  # for each session
        self.preempted, self.late = [], []
        self.writes = self.flushes = self.lockups = 0
        self.registering = set()
        self.refuses = is_optional if "no_sense" in defects else lambda cdb: False  # without sense data
        self.lock = threading.Lock()
        self.servers = [socket.create_server(("127.0.0.1", 0)) for _ in self.tables]
        for head in range(2):
            threading.Thread(target=self.accept, args=(head,), daemon=True).start()

    def url(self, head, user=""):
        port = self.servers[head].getsockname()[1]
        return f"iscsi://{user}127.0.0.1:{port}/{NAMES}:disk/1?initiator={NAMES}:host-{head}"

    def stop(self):
        for server in self.servers:
            server.shutdown(socket.SHUT_RDWR)
            server.close()

    def is_empty(self):
        with self.lock:
            return not any(table.keys for table in self.tables) and self.disk[:] == bytes(len(self.disk))

    def attend(self, asc, ascq):
        for waiting in self.attentions.values():
            waiting.append(Refusal(6, asc, ascq))

    def accept(self, head):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=Session(self, head, self.servers[head].accept()[0]).serve, daemon=True).start()

    def execute(self, session, cdb, data):
        """Returns the data for the initiator."""
        operation = cdb[0]
        if operation != 0x12 and self.attentions[session]:
            raise self.attentions[session].pop(0)
        if self.refuses(cdb):
            raise BareRefusal()
        if operation >> 5 == 4 and "short_commands" in self.defects:
            raise Refusal(5, 0x20)
        if operation in (0x5E, 0x5F) and "no_reservations" in self.defects:
            raise Refusal(5, 0x20)
        if operation == 0x5E:
            return self.tables[session.head].query(cdb[1])
        if operation == 0x5F:
            return self.change_reservations(session, cdb[1], data[:8], data[8:16])
        if operation in (0x28, 0x88, 0x2A, 0x8A, 0x93):
            first, count = (cdb[2:10], cdb[10:14]) if operation >> 5 == 4 else (cdb[2:6], cdb[7:9])
            offset, length = number(first) * SECTOR, number(count) * SECTOR
            if offset + length > len(self.disk):
                raise Refusal(5, 0x21)
            if operation in (0x28, 0x88):
                return self.read(session.head, offset, length)
            if operation == 0x93:
                data = data * (number(count) - ("bad_zeroing" in self.defects))
            return self.write(session, offset, data)
        if operation == 0x35:
            self.flushes += 1
            return b""
        return self.describe(cdb)

    def describe(self, cdb):
        last = len(self.disk) // SECTOR - 1
        replies = {0x00: b"", 0x25: struct.pack(">II", last, SECTOR), 0x9E: struct.pack(">QI20x", last, SECTOR),
                   0x5A: bytes([0, 26, 0, 0x10, 0, 0, 0, 0, 8, 18, 4 * self.write_cache]) + bytes(17)}
        if cdb[0] == 0xA3:
            known = cdb[3] == 0x5F and cdb[5] <= 6 or cdb[3] == 0x93 and cdb[2] == 1
            return bytes([0, 3 if known else 1, 0, 0])
        if cdb[0] == 0x12 and not cdb[1]:
            return bytes([0, 0, 6, 2, 31, 0, 0, 2]) + b"CORRAL  FAULTY TARGET   0001"
        if cdb[0] == 0x12 and cdb[2] == 0x83:
            return bytes([0, 0x83, 0, 12, 1, 3, 0, 8, 0x30, 1, 2, 3, 4, 5, 6, 7])
        if cdb[0] not in replies:
            raise Refusal(5, 0x24 if cdb[0] == 0x12 else 0x20)
        return replies[cdb[0]]

    def read(self, head, offset, length):
        if head == 0 or "stale_cache" not in self.defects:
            return self.disk[offset:offset + length]
        pages = range(offset // PAGE * PAGE, offset + length, PAGE)
        cached = b"".join(self.read_cache.setdefault(at, self.disk[at:at + PAGE]) for at in pages)
        return cached[offset % PAGE:][:length]

    def write(self, session, offset, data):
        table = self.tables[session.head]
        if session.nexus in self.preempted and "late_write" in self.defects:
            self.preempted.remove(session.nexus)
            self.late.append((offset, data))
            return b""
        if table.holder and session.nexus not in table.keys and "no_enforcement" not in self.defects:
            raise Refusal(status=CONFLICT)
        self.disk[offset:offset + len(data)] = data
        for at in range(offset // PAGE * PAGE, offset + len(data), PAGE) if session.head == 1 else ():
            self.read_cache.pop(at, None)
        self.writes += 1
        if "recovered_errors" in self.defects and self.writes % 7 == 0:
            raise Refusal(1, 0x0C, 1)
        return b""

    def change_reservations(self, session, action, key, other_key):
        table, nexus = self.tables[session.head], session.nexus
        if action == 5 and "false_abort_claim" in self.defects:
            raise Refusal(5, 0x24)
        if action != 6 and table.keys.get(nexus, bytes(8) if action == 0 else None) != key:
            raise Refusal(status=CONFLICT)
        if action == 6 and "slow_register" in self.defects:
            self.registering.add(session)
        if action in (0, 6):
            table.register(nexus, other_key, 3 if "few_registrations" in self.defects else 1024)
            while self.late:
                offset, data = self.late.pop()
                self.disk[offset:offset + len(data)] = data
        elif action == 1:
            self.reserve(table, nexus)
        elif action == 2:
            table.holder = None if table.holder == nexus else table.holder
        elif action == 3:
            table.keys, table.holder = {}, None
            self.lockups += len(self.registering)
        else:
            self.preempted = 4 * table.preempt(nexus, other_key)
        table.generation += action not in (1, 2)
        return b""

    def reserve(self, table, nexus):
        if table.holder not in (None, nexus):
            raise Refusal(status=CONFLICT)
        table.holder = nexus
        if not self.write_cache:
            self.write_cache = True
            self.attend(0x2A, 1)
        if "pool_warning" in self.defects:
            self.defects.remove("pool_warning")
            self.attend(0x38, 7)


class Session:
    def __init__(self, target, head, connection):
        self.target, self.head, self.connection = target, head, connection
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.nexus = None
        self.status_number = self.command_number = 0
        self.waiting = {}  # the writes whose data is still coming, by their tags

    def send(self, start, tag, data=b"", words=(0, 0, 0), transfer=0, counted=True, lun=bytes(8)):
        """`start` has the first four bytes."""
        header = bytes(start) + struct.pack(">I", len(data)) + lun + tag
        header += struct.pack(">7I", transfer, self.status_number, self.command_number,
                              (self.command_number + 255) % 2**32, *words)
        self.status_number += counted
        self.connection.sendall(header + data + bytes(-len(data) % 4))

    def serve(self):
        handlers = {0: self.ping, 1: self.command, 2: self.reset, 3: self.log_in, 5: self.take_data, 6: self.log_out}
        with self.target.lock:
            self.target.attentions[self] = []
        with self.connection, self.connection.makefile("rb") as stream, contextlib.suppress(OSError):
            while len(header := stream.read(48)) == 48:
                length, kind = number(header[5:8]), header[0] & 0x3F
                data = stream.read(length + -length % 4)[:length]
                if kind != 5:
                    self.command_number = (number(header[24:28]) + (not header[0] & 0x40)) % 2**32
                handlers[kind](header, data)

    def log_in(self, header, data):
        said = dict(item.split(b"=", 1) for item in data.split(b"\0") if item)
        if self.nexus is None:
            self.nexus = "all" if "shared_nexus" in self.target.defects else (said[b"InitiatorName"], header[8:14])
        keys = ["AuthMethod=None"] if header[1] & 0x0C == 0 else [
            "HeaderDigest=None", "DataDigest=None", "InitialR2T=Yes", "ImmediateData=No", f"MaxBurstLength={BURST}",
            f"MaxRecvDataSegmentLength={BURST}"]
        self.send([0x23, header[1] | 0x80, 0, 0], header[16:20], "".join(key + "\0" for key in keys).encode(),
                  lun=header[8:14] + b"\0\1")

    def log_out(self, header, _):
        self.send([0x26, 0x80, 0, 0], header[16:20])

    def ping(self, header, data):
        self.send([0x20, 0x80, 0, 0], header[16:20], data, transfer=0xFFFFFFFF)

    def reset(self, header, _):
        """Nothing is to be aborted, because a command is checked and executed in one step."""
        self.send([0x22, 0x80, 0, 0], header[16:20])

    def command(self, header, _):
        self.waiting[header[16:20]] = header, bytearray()
        self.advance(header[16:20])

    def take_data(self, header, data):
        self.waiting[header[16:20]][1].extend(data)
        if header[1] & 0x80:
            self.advance(header[16:20])

    def advance(self, tag):
        header, data = self.waiting[tag]
        expected, writes = number(header[20:24]), header[1] & 0x20
        if writes and len(data) < expected:
            self.send([0x31, 0x80, 0, 0], tag, words=(len(data) // BURST, len(data), min(BURST, expected - len(data))),
                      transfer=1, counted=False, lun=header[8:16])
            return
        del self.waiting[tag]
        status, sense, reply = 0, b"", b""
        try:
            with self.target.lock:
                reply = self.target.execute(self, header[32:48], bytes(data))[:expected]
        except Refusal as refusal:
            status, sense = refusal.status, refusal.sense
        if self in self.target.registering:
            # The controllers differ, so that one host's next command meets the other's REGISTER.
            time.sleep((0.5, 1.5)[self.head])
            self.target.registering.remove(self)
        for index, at in enumerate(range(0, len(reply), BURST)):
            self.send([0x25, 0x80, 0, 0], tag, reply[at:at + BURST], (index, at, 0), 0xFFFFFFFF, counted=False)
        left = 0 if writes else expected - len(reply)
        sense = sense and struct.pack(">H", len(sense)) + sense
        self.send([0x21, 0x82 if left else 0x80, 0, status], tag, sense, (0, 0, left))
