"""A minimal client for exclusive locks, written from src/PROTOCOL.md alone.

This is a test of PROTOCOL.md, not a supported client. It polls, gives a lock up after any failed request, requires
TCP servers with -M -F, and is not thread-safe. Names such as L3 are the document's rules. Times are in milliseconds,
except for END, EXPIRY and MADE.
"""

import hashlib
import os
import re
import secrets
import socket
import time
from contextlib import suppress
from dataclasses import dataclass, field, replace
from urllib.parse import unquote

PREFIX = b"memcachedlock:"
METADATA = PREFIX + b"^server"
POLL_SECONDS = 0.05
ENTRY = re.compile(r"([^:]+):(x|s|[2-9]|[1-9]\d\d?|1000):(\d+):(\d+):(\d+):(\d+:[^:]+):(-|n:[^@]+)@(.*)", re.DOTALL)
ARGUMENTS = {"=": r":(\d+)", "-": "", "!": r":(\d+)", "%": r":(\d+):(\d+)", ">": ":(.+)", "#": r":(0*[1-9]\d*:\d+)"}


class ProtocolError(Exception):
    """A stored item or a server's configuration does not allow locking."""


class StartOver(Exception):
    """The current acquisition cannot continue, but a new one may succeed."""


def now() -> float:
    """Returns milliseconds on a clock that also runs while the machine is suspended (L1)."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)) * 1000


def item_name(key: bytes, scope: bytes = b"", prefix: bytes = PREFIX) -> bytes:
    def encode(text: bytes, limit: int) -> bytes:
        plain = len(text) <= limit and re.fullmatch(rb"[!-\]_-~]+", text) and not re.fullmatch(rb"[0-9a-f]{64}", text)
        return text if plain else hashlib.sha256(text).hexdigest().encode()

    head = prefix + (encode(scope, 64) + b"^" if scope else b"")
    return head + encode(key, 250 - len(head))


def address(name: str) -> tuple[str, int]:
    """Returns the host and port of a server. A Unix socket has the port 0."""
    if name.startswith("/"):
        return name, 0
    host, port = match(r"(\[.+\]|[^:]+)(?::(\d+))?", name)
    return host.strip("[]").lower(), int(port or 11211)


def server_list(configured: str) -> list[str]:
    addresses = sorted(map(address, configured.split(",")))
    return [host if not port else f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for host, port in addresses]


def one_at_a_time(data: bytes) -> int:
    h = 0
    for byte in data:
        h = (h + byte) * 1025 % 2**32
        h ^= h >> 6
    h = h * 9 % 2**32
    return (h ^ h >> 11) * 32769 % 2**32


def home_server(servers: list[str], item: bytes) -> str:
    stems = [host if port in (0, 11211) else f"{host}:{port}" for host, port in map(address, servers)]
    ring = sorted((one_at_a_time(f"{stem}-{i}".encode()), n) for n, stem in enumerate(stems) for i in range(100))
    target = one_at_a_time(item)
    return servers[next((n for point, n in ring if point >= target), ring[0][1])]


def end_time(latest_server_time: int, duration: int) -> int:
    end = -(-(latest_server_time * 1000 + duration * 1001) // 10**6)
    return end if end < 2**31 else 0


def clock_epoch(server_time: int, pid: int, lag: int) -> int:
    return server_time * 10**9 + pid % 2**22 * 238 + min(max(lag, 0), 1999) * 238 // 2000


def token_text(epoch: int, cas: int) -> str:
    return f"{epoch:016x}-{cas:016x}"


def match(pattern: str | re.Pattern[str], text: str) -> tuple[str, ...]:
    if not (found := re.fullmatch(pattern, text)):
        raise ProtocolError(f"malformed or unsupported text: {text!r}")
    return found.groups("")


@dataclass
class Entry:
    id: str
    mode: str
    lease: int
    end: str  # Kept as text, because a leading zero is significant.
    count: int
    since_and_address: str
    owner: str
    label: str
    confirmed: bool = False
    reserved: bool = False
    token: str = ""

    @staticmethod
    def parse(text: str) -> "Entry":
        id, mode, lease, end, count, since_and_address, owner, label = match(ENTRY, text)
        return Entry(id, mode, int(lease), end, int(count), since_and_address, owner, label)

    def __str__(self) -> str:
        head = f"{self.id}:{self.mode}:{self.lease}:{self.end}:{self.count - self.reserved}"
        return f"{head}:{self.since_and_address}:{self.owner}@{self.label}"

    def bounded(self) -> bool:
        return self.count == 0 or (self.end != "0" and self.end.startswith("0"))

    def same_owner(self, other: "Entry") -> bool:
        return self.owner != "-" and (self.owner, self.mode) == (other.owner, other.mode)

    def update(self, end: str, reserved: bool) -> None:
        value = int(end)
        if not reserved and self.confirmed and value:
            value = max(value, int(self.end))
        self.end = ("0" if end != "0" and end.startswith("0") and self.bounded() else "") + str(value)
        self.count, self.reserved = self.count + 1, reserved


class Record:
    """The state that results from replaying a record's log."""

    def __init__(self, text: str, cas: int = 0) -> None:
        expiry, log = match(r"mcl2 (\d+)((?: [^ ]+)*)", text)
        self.expiry, self.cas, self.ops, self.statistics = int(expiry), cas, log.count(" "), ""
        self.entries: list[Entry] = []
        for op in log.split(" ")[1:]:
            self.apply(op[0], op[1:])

    def __str__(self) -> str:
        ops = [f"mcl2 {self.expiry}"]
        for e in self.entries:
            ops.append(f"{'+' if e.confirmed else '*'}{e}")
            ops += [f"%{e.id}:{e.count - 1}:{e.end}"] * e.reserved + [f"#{e.id}:{e.token}"] * bool(e.token)
        return " ".join(ops) + self.statistics

    def find(self, id: str) -> Entry | None:
        return next((entry for entry in self.entries if entry.id == id), None)

    def holders(self) -> list[Entry]:
        owners = 0
        for i, entry in enumerate(self.entries):
            owners += i == 0 or not entry.same_owner(self.entries[i - 1])
            if entry.mode != self.entries[0].mode or (entry.mode != "s" and owners > int(entry.mode.replace("x", "1"))):
                return self.entries[:i]
        return self.entries[:]

    def apply(self, kind: str, text: str) -> None:
        if kind in "?+*":
            new = Entry.parse(text)
            if not self.find(new.id):
                members = [i for i, other in enumerate(self.entries) if new.same_owner(other)]
                new.token = self.entries[members[-1]].token if members else ""
                self.entries.insert(members[-1] + 1 if members else len(self.entries), new)
                new.confirmed = kind == "+" or (kind == "?" and new in self.holders())
            return
        if kind == "~":
            self.statistics = " ~{}:0:{}".format(*match(r"(\d+):\d+:(\d+)", text))
            return
        if kind not in ARGUMENTS:
            raise ProtocolError(f"unknown op: {kind + text!r}")
        id, *args = match("([^:]+)" + ARGUMENTS[kind], text)
        heir = Entry.parse(args[0]) if kind == ">" else None
        if not (entry := self.find(id)):
            return
        holds = entry in self.holders()
        if kind == "=" or (kind == "%" and holds and entry.count == int(args[0])):
            entry.update(args[-1], reserved=kind == "%")
            entry.confirmed |= holds
        elif kind == "-" or (kind == "!" and entry.count == int(args[0])):
            self.entries.remove(entry)
        elif heir and holds and heir.mode == entry.mode and heir.owner == entry.owner == "-" and not self.find(heir.id):
            self.entries[self.entries.index(entry)] = replace(heir, confirmed=True)
        elif kind == "#" and not entry.token:
            for other in self.entries:
                if other is entry or other.same_owner(entry):
                    other.token = other.token or args[0]


@dataclass(frozen=True)
class Metadata:
    id: int
    epoch: int
    longest: int
    made: int
    confirmed: bool
    servers: list[str]
    this: str
    cas: int = field(default=0, compare=False)

    @staticmethod
    def parse(text: str, cas: int = 0) -> "Metadata":
        """Parses the item ^server, and rejects it during a server list change."""
        pattern = r"mcl-server1 ([0-9a-f]{16}) (\d+) (\d+) (\d+) (\??)([^>]+)"
        id, epoch, longest, made, mark, names = match(pattern, text)
        servers = [unquote(name.removeprefix("*")) for name in names.split(",")]
        this = unquote(match(r"[^*]*\*([^,*]+)[^*]*", names)[0])
        return Metadata(int(id, 16), int(epoch), int(longest), int(made), not mark, servers, this, cas)

    def __str__(self) -> str:
        def escape(name: str) -> str:
            return "".join(chr(b) if 32 < b < 127 and b not in b"*?>@%" else f"%{b:02x}" for b in name.encode())

        names = "?" * (not self.confirmed) + ",".join("*" * (name == self.this) + escape(name) for name in self.servers)
        return f"mcl-server1 {self.id:016x} {self.epoch} {self.longest} {self.made} {names}"


def store(verb: str, item: bytes, value: str, expiry: int = 0, cas: int = 0, reply: bool = False) -> bytes:
    data = value.encode("latin-1")
    tail = f" 0 {expiry} {len(data)}" + (f" {cas}" if verb == "cas" else "") + ("" if reply else " noreply")
    return f"{verb} ".encode() + item + tail.encode() + b"\r\n" + data + b"\r\n"


class Server:
    """A connection, and what the client knows about its server."""

    def __init__(self, name: str, servers: list[str], timeout: int) -> None:
        self.name, self.servers, self.timeout = name, servers, timeout
        self.socket: socket.socket | None = None
        self.incarnation, self.ids_seen = (0, 0), 0
        self.clock_offset = self.stats_sent = self.id_first_seen = 0.0
        self.id = self.guarded_id = self.granted_id = self.highest_epoch = self.id_of_highest_epoch = self.longest = 0

    def close(self) -> None:
        if self.socket:
            self.input.close()
            self.socket.close()
            self.socket = None

    def request(self, commands: bytes) -> tuple[dict[str, str], dict[bytes, tuple[str, int]], bytes]:
        """Returns the statistics, the items and the last line of the response."""
        try:
            if not self.socket:
                self.connect()
            assert self.socket
            self.socket.sendall(commands)
            stats, items = {}, {}
            while (line := self.input.readline()) not in (b"END\r\n", b"STORED\r\n", b"NOT_STORED\r\n", b"EXISTS\r\n"):
                words = line.split()
                if line.startswith(b"STAT ") and line.endswith(b"\n"):
                    stats[words[1].decode()] = b" ".join(words[2:]).decode()
                elif line.startswith(b"VALUE ") and line.endswith(b"\n"):
                    items[words[1]] = self.input.read(int(words[3]) + 2)[:-2].decode("latin-1"), int(words[4])
                else:
                    raise ConnectionError(f"unexpected response from {self.name}: {line!r}")
            return stats, items, line.strip()
        except BaseException:
            self.close()
            raise

    def connect(self) -> None:
        self.socket = socket.create_connection(address(self.name), self.timeout / 1000)
        self.input = self.socket.makefile("rb")
        stats, settings = self.stats(), self.request(b"stats settings\r\n")[0]
        if (settings["evictions"], settings["flush_enabled"]) != ("off", "no") or "extstore_compact_lost" in stats:
            raise ProtocolError(f"{self.name} must run with -M -F and without extstore")  # E1

    def stats(self) -> dict[str, str]:
        sent = now()
        stats = self.request(b"stats\r\n")[0]
        incarnation = int(stats["pid"]), int(stats["time"]) - int(stats["uptime"])
        offset = int(stats["time"]) * 1000 - sent
        self.clock_offset = max(offset, self.clock_offset) if incarnation == self.incarnation else offset
        self.incarnation, self.stats_sent = incarnation, sent
        return stats

    def end(self, duration: int) -> int:
        if not self.socket or now() - self.stats_sent > 20_000:
            self.stats()
        if not (end := end_time(int(now() + self.clock_offset) + 1 + 2100, duration)):
            raise ProtocolError("times from 2038 on are not supported")
        return end

    def read(self, item: bytes = b"", write: bytes = b"") -> tuple[Record | None, Metadata | None]:
        """Sends an optional write, and then reads an optional record and the metadata."""
        items = self.request(write + b"gets " + (item + b" " + METADATA).lstrip() + b"\r\n")[1]
        meta = Metadata.parse(*items[METADATA]) if METADATA in items else None
        if meta:
            if (meta.servers, meta.this) != (self.servers, self.name) and len(meta.servers + self.servers) > 2:
                raise ProtocolError(f"{self.name} has another server list: {meta}")  # S1
            if meta.id != self.id:
                self.id, self.id_first_seen, self.ids_seen = meta.id, now(), self.ids_seen + 1
            if meta.epoch > self.highest_epoch:
                self.highest_epoch, self.id_of_highest_epoch = meta.epoch, meta.id
            self.longest = max(self.longest, meta.longest)
        return Record(*items[item]) if item in items else None, meta

    def metadata(self) -> Metadata | None:
        return self.read()[1]

    def change(self, old: Metadata, new: Metadata) -> None:
        if new != old and self.request(store("cas", METADATA, str(new), cas=old.cas, reply=True))[2] != b"STORED":
            raise StartOver

    def lowest_epoch(self, meta: Metadata) -> int:
        return self.highest_epoch + (meta.id != self.id_of_highest_epoch)  # T3


class Client:
    def __init__(self, servers: str, lease: int = 30_000, restart_window: int = 30_000, timeout: int = 1000) -> None:
        self.names = server_list(servers)
        self.servers = {name: Server(name, self.names, timeout) for name in self.names}
        self.lease, self.guard, self.margin = lease, max(lease, restart_window), min(lease / 8, 500)

    def close(self) -> None:
        for server in self.servers.values():
            server.close()

    def acquire(self, key: bytes) -> "Lock":
        """Blocks until the lock is held, and retries without limit while a server is unreachable."""
        item = item_name(key)
        while True:
            lock = Lock(self, self.servers[home_server(self.names, item)], item)
            try:
                self.first_contact(lock.server)
                lock.acquire()
                return lock
            except BaseException as error:
                lock.release()
                if not isinstance(error, (OSError, StartOver)):
                    raise
            time.sleep(POLL_SECONDS)

    def first_contact(self, home: Server) -> None:
        if not (meta := home.metadata()) or not meta.confirmed:
            self.create_metadata(home)
            raise StartOver
        if meta.longest < self.lease:  # S4
            for server in [*(other for other in self.servers.values() if other is not home), home]:
                if old := server.metadata():
                    server.change(old, replace(old, longest=max(old.longest, self.lease)))
            raise StartOver
        home.change(meta, replace(meta, epoch=max(meta.epoch, home.lowest_epoch(meta))))
        while home.guarded_id != meta.id:  # G1
            old_enough = (int(home.stats()["time"]) - meta.made) * 1000 >= self.guard * 1.001
            # Only a client that has seen no previous id is certain not to have seen it after MADE.
            if (old_enough and home.ids_seen == 1) or now() - home.id_first_seen >= self.guard * 1.001:
                home.guarded_id = meta.id
            else:
                time.sleep(2 * POLL_SECONDS)

    def read_others(self, home: Server) -> dict[Server, Metadata | None]:
        """Returns the metadata of the other servers that respond."""
        found = {}
        for server in self.servers.values():
            with suppress(OSError):
                if server is not home:
                    found[server] = server.metadata()
        return found

    def add_metadata(self, server: Server, others: dict[Server, Metadata | None]) -> Metadata:
        stats = server.stats()
        lag = int(time.time() * 1000) - int(stats["time"]) * 1000
        epochs = [clock_epoch(int(stats["time"]), int(stats["pid"]), lag), server.highest_epoch + 1]
        epochs += [meta.epoch + 2 for other, meta in others.items() if meta and other is not server]
        id = secrets.randbits(32) << 32 | 0x6D63 << 16 | int(stats["cmd_flush"]) % 2**16
        longest = max(self.lease, *(other.longest for other in self.servers.values()))
        new = Metadata(id, max(epochs), longest, server.end(0), False, self.names, server.name)
        if not (meta := server.read(write=store("add", METADATA, str(new)))[1]):
            raise StartOver
        return meta

    def create_metadata(self, home: Server) -> None:
        # The connection to the home server is already open, so a restart from here on fails the next request to it.
        others = self.read_others(home)
        if not any(meta and meta.confirmed for meta in others.values()):  # S2
            if len(others) < len(self.servers) - 1:
                raise ConnectionError("all servers must respond to create the metadata")
            for server in self.servers.values():
                self.add_metadata(server, others)
            stored = {server: meta for server in self.servers.values() if (meta := server.metadata())}
            if len(stored) < len(self.servers):
                raise StartOver
            for server, old in stored.items():
                server.change(old, replace(old, confirmed=True, epoch=max(meta.epoch for meta in stored.values())))
            return
        mine = self.add_metadata(home, others)  # S3, T4
        stored = {server: meta for server, meta in self.read_others(home).items() if meta}
        if (highest := max((meta.epoch for meta in stored.values()), default=0)) > mine.epoch:
            home.change(mine, replace(mine, epoch=highest + 2))
            raise StartOver
        for server, old in stored.items():
            if old.confirmed:
                server.change(old, replace(old, epoch=mine.epoch))
        home.change(mine, replace(mine, confirmed=True))


class Lock:
    """One acquisition. Work only while held() is true, and call renew() after each third of the lease."""

    record: Record
    connection: socket.socket | None

    def __init__(self, client: Client, server: Server, item: bytes) -> None:
        self.client, self.server, self.item, self.lease = client, server, item, client.lease
        self.id = self.token = ""
        self.lease_end = 0.0
        self.meta: Metadata | None = None
        self.first_seen: dict[tuple[str, int, bool], float] = {}

    def held(self) -> bool:
        return now() < self.lease_end - self.client.margin

    def new_entry(self, end: int) -> str:
        self.id = secrets.token_hex(16)  # R2, R3
        return f"{self.id}:x:{self.lease}:{end}:0:{int(time.time() * 1000)}:-:-@python:{os.getpid()}:0"

    def exchange(self, write: bytes = b"") -> Entry | None:
        record, self.meta = self.server.read(self.item, write)
        if not record:
            raise StartOver
        self.record, self.connection = record, self.server.socket
        return record.find(self.id)

    def own_entry(self, write: bytes = b"") -> Entry:
        if not (entry := self.exchange(write)):
            raise StartOver
        self.checked_metadata()
        return entry

    def append(self, op: str) -> Entry:
        return self.own_entry(store("append", self.item, " " + op))

    def checked_metadata(self) -> Metadata:
        meta, server = self.meta, self.server
        if not meta or not meta.confirmed or meta.id != server.guarded_id:
            raise StartOver
        if meta.longest < self.lease or meta.epoch < server.lowest_epoch(meta):
            raise StartOver
        return meta

    def acquire(self) -> None:
        start, end = now(), self.server.end(self.lease)
        if not (entry := self.exchange(store("add", self.item, f"mcl2 {end} +{self.new_entry(end)}", end))):  # R1
            entries = self.record.entries
            if entries and entries[0].confirmed and entries[0].label.partition("/")[0].endswith("!"):
                raise ProtocolError("the key is in use as a majority lock")
            if len(entries) >= 1000 or len(entries) - len(self.record.holders()) >= 200:
                raise StartOver
            start, end = now(), self.server.end(max(self.lease, 2000))
            entry = self.append("?" + self.new_entry(end))
        if entry.confirmed:
            self.start_lease(entry, start, end, 0)
        else:
            self.write_lease(self.wait(entry))  # Q1
        meta = self.checked_metadata()
        self.token = token_text(meta.epoch, self.record.cas)  # T1
        if self.server.granted_id != meta.id:  # G4
            writes = (store(verb, PREFIX + b"^granted", f" {meta.id:016x}", reply=True) for verb in ("add", "append"))
            if not any(self.server.request(write)[2] == b"STORED" for write in writes):
                raise StartOver
            self.server.granted_id = meta.id
        if not self.held():
            raise StartOver

    def wait(self, entry: Entry) -> Entry:
        duration, written = max(self.lease, 2000), now()
        while entry not in (holders := self.record.holders()):
            # A holder that is late in confirming can make others presume silent waiters dead (Q3).
            interval = duration / 3 if all(holder.confirmed for holder in holders) else 100
            if expired := self.expired(self.record.entries[: self.record.entries.index(entry)]):
                entry = self.append(" ".join(f"!{other.id}:{other.count}" for other in expired))  # Q2
            elif now() - written > interval:
                written, entry = now(), self.append(f"={self.id}:0{self.server.end(duration)}")
            elif self.record.expiry < int(entry.end) or self.needs_compaction():
                entry = self.rewrite(entry)
            else:
                time.sleep(POLL_SECONDS)
                entry = self.own_entry()
        return entry

    def expired(self, ahead: list[Entry]) -> list[Entry]:
        holders, found = self.record.holders(), []
        due = any(0 < int(entry.end) <= self.server.end(0) for entry in ahead)
        server_time = int(self.server.stats()["time"]) if due else 0
        for entry in ahead:
            overdue = 0 < int(entry.end) <= server_time
            if entry in holders and (not entry.confirmed or entry.bounded() or int(entry.end) == 0):
                limit = entry.lease if entry.confirmed else min(max(entry.lease, 200), 2000)
                since = self.first_seen.setdefault((entry.id, entry.count, entry.confirmed), now())
                overdue |= now() - since > limit * 1.01 + 10
            found += [entry] * overdue
        return found

    def needs_compaction(self) -> bool:
        return self.record.ops - (str(self.record).count(" ") - 1) > 40

    def rewrite(self, entry: Entry) -> Entry:
        if self.server.socket is not self.connection:  # D2
            raise StartOver
        record = self.record
        record.expiry = max(record.expiry, int(entry.end) + (600 if len(record.entries) > 1 else 0))  # R5
        return self.own_entry(store("cas", self.item, str(record), record.expiry, record.cas))

    def write_lease(self, entry: Entry) -> None:
        start, end, count = now(), self.server.end(self.lease), entry.count + 1
        if end <= self.record.expiry and not self.needs_compaction():
            entry = self.append(f"={self.id}:0{end}")
        self.start_lease(entry, start, end, count)

    def start_lease(self, entry: Entry, start: float, end: int, count: int) -> None:
        """Rewrites the record until the read-back rule (L3) holds for a write that was sent after `start`."""
        while entry in self.record.holders():
            self.checked_metadata()
            if self.token and not self.held():  # L5
                break
            if entry.confirmed and entry.count >= count and end <= int(entry.end) <= self.record.expiry:
                self.lease_end = start + self.lease
                return
            start, end, count = now(), max(self.server.end(self.lease), int(entry.end)), entry.count + 1
            entry.confirmed, entry.count, entry.end = True, count, f"0{end}"
            entry = self.rewrite(entry)
        raise StartOver

    def renew(self) -> bool:
        """Returns whether the lock is still held. After False, stop working and then call release()."""
        with suppress(OSError, StartOver):
            if self.held() and (entry := self.record.find(self.id)):
                self.write_lease(entry)
                return True
        self.lease_end = 0
        return False

    def release(self) -> None:
        id, self.id, self.lease_end = self.id, "", 0
        for _ in range(2 if id else 0):  # The second attempt uses a new connection.
            with suppress(OSError):
                self.server.request(store("append", self.item, f" -{id}", reply=True))
                return
