#!/usr/bin/env python3
"""Tests the minimal client against the test vectors and the command-line tool. Requires Linux and memcached.

Usage: minimal_client_test.py TOOL [unittest arguments]

A hold counts only while its lease is known to be valid, so a stalled process cannot cause a false overlap. If a stall
costs a holder its lock, the scenario proves nothing, and is repeated on new servers with twice the lease duration.
"""

import atexit
import functools
import itertools
import os
import re
import select
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from pathlib import Path

sys.dont_write_bytecode = True

import minimal_client as mc  # noqa: E402

LEASES = (4000, 8000, 16_000, 32_000)  # Milliseconds, as are all times in this file.
MARGIN = 500
PATIENCE = 120_000
SIDES = (("python", "tool"), ("tool", "python"))
tool = ""


def vectors(kind: str) -> list[list[str]]:
    """Returns the fields of each vector of this kind, with one character per byte."""
    lines = Path(__file__).with_name("vectors.txt").read_text("latin-1").splitlines()
    rows = [line.split("|")[1:] for line in lines if line.startswith(kind + "|")]
    assert rows, f"no vectors of the kind {kind}"
    return [[re.sub(r"\\x(..)", lambda found: chr(int(found[1], 16)), text) for text in row] for row in rows]


def raw(text: str) -> bytes:
    return text.encode("latin-1")


class Vectors(unittest.TestCase):
    """Covers all vectors except for the additional replicas of majority locks."""

    def test_names(self) -> None:
        for prefix, scope, key, replica, item in vectors("name"):
            if replica == "0":
                self.assertEqual(mc.item_name(raw(key), raw(scope), raw(prefix)), raw(item))

    def test_placement(self) -> None:
        for configured, expected in vectors("list"):
            self.assertEqual(",".join(mc.server_list(configured)), expected)
        for text, expected in vectors("hash"):
            self.assertEqual(mc.one_at_a_time(raw(text)), int(expected))
        for servers, key, home, *_ in vectors("place"):
            self.assertEqual(mc.home_server(servers.split(","), mc.item_name(raw(key))), home, key)

    def test_records(self) -> None:
        for text, holders, rewritten in vectors("replay"):
            record = mc.Record(text)
            self.assertEqual((len(record.holders()), str(record)), (int(holders), rewritten), text)
        for (text,) in vectors("malformed"):
            with self.assertRaises(mc.ProtocolError, msg=text):
                mc.Record(text)

    def test_metadata(self) -> None:
        for text, id, epoch, longest, made, confirmed, *names in vectors("metadata"):
            servers, this = (raw(name).decode() for name in names)
            meta = mc.Metadata(int(id), int(epoch), int(longest), int(made), confirmed == "1", servers.split(","), this)
            self.assertEqual((mc.Metadata.parse(text), str(meta)), (meta, text))

    def test_numbers(self) -> None:
        for *arguments, expected in vectors("end"):
            self.assertEqual(mc.end_time(*map(int, arguments)), int(expected))
        for *arguments, expected in vectors("epoch"):
            self.assertEqual(mc.clock_epoch(*map(int, arguments)), int(expected))
        tokens = [mc.token_text(int(epoch), int(cas)) for epoch, cas, _ in vectors("token")]
        self.assertEqual(sorted(tokens), tokens)
        self.assertEqual(tokens, [text for *_, text in vectors("token")])


class Stalled(Exception):
    """A holder has lost its lock, or may have, before the scenario was complete."""


def wait_until(condition: Callable[[], object], what: str) -> None:
    deadline = mc.now() + PATIENCE
    while not condition():
        assert mc.now() < deadline, f"timed out waiting until {what}"
        time.sleep(0.02)


def hold(servers: str, lease: int, key: bytes) -> int:
    """Holds a lock with the minimal client until standard input is closed, and reports events on standard output."""
    lock = mc.Client(servers, lease, restart_window=lease, timeout=lease).acquire(key)
    print(f"lease {lock.lease_end}\ntoken {lock.token}", flush=True)
    while not select.select([sys.stdin], [], [], lease / 3000)[0] and lock.renew():
        print(f"lease {lock.lease_end}", flush=True)
    if not (held := lock.held()):
        print(f"lost {mc.now()}", flush=True)
    lock.release()
    return 0 if held else 1


class Contender:
    """A process that acquires a lock and holds it until told otherwise.

    `start` is never earlier than the real start of the hold, and `end` is never later than its real end.
    """

    def __init__(self, cluster: "Cluster", side: str, key: bytes) -> None:
        self.side, self.key, self.token = side, key, ""
        self.start = self.end = 0.0
        self.lost = float("inf")
        self.lease_end = mc.now() + cluster.lease  # A lower bound, which only the Python side updates.
        servers, lease = ",".join(cluster.names), f"{cluster.lease}ms"
        command: list[str | bytes] = [sys.executable, __file__, "--hold", servers, str(cluster.lease), key.hex()]
        if side == "tool":
            script = 'echo "token $MEMCACHEDLOCK_TOKEN"; read line; exit 0'
            command = [tool, "run", b"--key=" + key, "--lease", lease, "--request-timeout", lease, "-c", script]
        # The tool's default guard protects only leases up to the restart window.
        env = {name: value for name, value in os.environ.items() if not name.startswith("MEMCACHEDLOCK_")}
        env |= {"MEMCACHEDLOCK_SERVERS": servers, "MEMCACHEDLOCK_RESTART_WINDOW": lease}
        self.output = cluster.cleanup.enter_context(tempfile.TemporaryFile("a+b"))
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=self.output, stderr=self.output, env=env, start_new_session=True
        )
        cluster.cleanup.callback(self.kill)
        cluster.contenders.append(self)

    def __str__(self) -> str:
        return f"{self.side} on {self.key!r} from {self.start:.0f} to {self.end:.0f} with the output {self.text()!r}"

    def text(self) -> str:
        return os.pread(self.output.fileno(), 1 << 20, 0).decode(errors="replace")

    def acquired(self) -> bool:
        exited = self.process.poll() is not None
        for event, value in re.findall(r"^(token|lease|lost) (\S+)\n", self.text(), re.MULTILINE):
            if event == "lease":
                self.lease_end = float(value)
            elif event == "lost":
                self.lost = float(value)
            elif not self.token:
                self.token, self.start = value, mc.now()
        if exited and not self.token:
            raise Stalled(f"exited without the lock: {self}")
        return bool(self.token)

    def wait(self) -> "Contender":
        wait_until(self.acquired, f"{self.side} holds {self.key!r}")
        return self

    def release(self, may_lose: bool = False) -> None:
        assert self.process.stdin
        told = mc.now()
        self.process.stdin.close()
        # Both sides exit with 0 only if they have held the lock until they were told to release it.
        kept = self.process.wait(PATIENCE / 1000) == 0
        self.acquired()
        self.end = told if kept else min(told, self.lost, self.lease_end - MARGIN)
        if not kept and not may_lose:
            raise Stalled(f"lost the lock: {self}")

    def signal_all(self, number: signal.Signals) -> None:
        """Signals the children too, because the tool has a helper process that releases the lock if the tool dies."""
        self.process.send_signal(signal.SIGSTOP)
        if self.process.returncode is not None:
            return
        os.waitid(os.P_PID, self.process.pid, os.WEXITED | os.WSTOPPED | os.WNOWAIT)
        for entry in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if f"\nPPid:\t{self.process.pid}\n".encode() in (entry / "status").read_bytes():
                    os.kill(int(entry.name), number)
        self.process.send_signal(number)

    def interrupt(self, number: signal.Signals) -> None:
        """Kills or suspends the holder, whose hold then counts until the end of its lease."""
        self.signal_all(number)
        self.acquired()
        if mc.now() > self.lease_end - MARGIN or self.lost < mc.now():
            raise Stalled(f"may have given the lock up before the signal: {self}")
        self.end = self.lease_end

    def kill(self) -> None:
        assert self.process.stdin
        self.signal_all(signal.SIGKILL)
        self.process.stdin.close()
        self.process.wait()


class Cluster:
    """Three memcached servers and the contenders that use them."""

    def __init__(self, lease: int) -> None:
        self.lease, self.cleanup = lease, ExitStack()
        self.contenders: list[Contender] = []
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        with ExitStack() as probes:
            ports = [probes.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(3)]
        self.names = mc.server_list(",".join(f"127.0.0.1:{port}" for port in ports))
        self.servers = {name: mc.Server(name, self.names, PATIENCE) for name in self.names}

    def close(self) -> None:
        self.cleanup.close()
        for name in list(self.processes):
            self.stop(name)

    def stop(self, name: str) -> None:
        self.servers[name].close()
        if process := self.processes.pop(name, None):
            process.kill()
            process.wait()

    def restart(self, name: str) -> None:
        self.stop(name)
        command = ["memcached", "-M", "-F", "-U", "0", "-l", "127.0.0.1", "-t", "1", "-p", str(mc.address(name)[1])]
        process = self.processes[name] = subprocess.Popen(command + ["-u", "root"] * (os.geteuid() == 0))

        def responds() -> bool:
            if process.poll() is not None:
                raise Stalled(f"memcached has exited, probably because another process uses {name}")
            with suppress(OSError):
                return int(self.servers[name].stats()["pid"]) == process.pid
            return False

        wait_until(responds, f"{name} responds")

    def home(self, key: bytes) -> mc.Server:
        return self.servers[mc.home_server(self.names, mc.item_name(key))]

    def keys_on(self, name: str, stem: str, count: int = 1) -> list[bytes]:
        keys = (f"{stem}{n}".encode() for n in itertools.count())
        return list(itertools.islice((key for key in keys if self.home(key).name == name), count))

    def entries(self, key: bytes) -> list[mc.Entry]:
        record = self.home(key).read(mc.item_name(key))[0]
        return record.entries if record else []

    def confirmed(self, name: str) -> mc.Metadata | None:
        meta = self.servers[name].metadata()
        return meta if meta and meta.confirmed else None

    def wait_for_guard(self) -> None:
        """Waits until the metadata is so old that new clients acquire a free lock at once."""
        if not all(map(self.confirmed, self.names)):
            Contender(self, "tool", b"first").wait().release()
        for name, server in self.servers.items():
            meta = self.confirmed(name)
            assert meta, f"{name} has no metadata"
            wait_until(lambda: (int(server.stats()["time"]) - meta.made) * 1000 > self.lease, "the guard has ended")

    def queued(self, waiter: Contender) -> Contender:
        """Waits until the contender is in the queue, or has the lock although it should not."""
        wait_until(lambda: waiter.acquired() or len(self.entries(waiter.key)) > 1, f"{waiter.side} is waiting")
        return waiter

    def drain(self, contenders: list[Contender]) -> None:
        """Releases each contender as soon as it has the lock."""
        while contenders:
            wait_until(lambda: any(c.acquired() for c in contenders), "a contender has the lock")
            holders = [c for c in contenders if c.acquired()]
            contenders = [c for c in contenders if c not in holders]
            for holder in holders:
                holder.release()

    def check(self) -> None:
        """Asserts that the holds of each key follow each other, in the order of strictly rising tokens."""
        for a, b in itertools.permutations((c for c in self.contenders if c.token), 2):
            if a.key == b.key and a.token <= b.token:
                assert re.fullmatch(r"[0-9a-f]{16}-[0-9a-f]{16}", a.token), f"malformed token: {a}"
                assert a.token != b.token, f"equal tokens:\n{a}\n{b}"
                assert a.end <= b.start, f"the holds overlap, or the token has decreased:\n{a}\n{b}"


def scenario(fresh: bool = False) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Runs a test on the shared cluster or on a fresh one, checks its holds, and repeats it after a stall."""

    def decorate(body: Callable[..., None]) -> Callable[..., None]:
        @functools.wraps(body)
        def test(self: "Interoperability") -> None:
            for lease in LEASES:
                shared = not fresh and lease == LEASES[0]
                with ExitStack() as stack:
                    cluster = self.shared if shared else stack.enter_context(closing(Cluster(lease)))
                    stack.callback(cluster.cleanup.close)
                    stack.callback(cluster.contenders.clear)
                    try:
                        for name in set(cluster.names) - set(cluster.processes):
                            cluster.restart(name)
                        if not fresh:
                            cluster.wait_for_guard()
                        body(self, cluster)
                    except Stalled as stall:
                        cluster.check()
                        print(f"\ninconclusive with a lease of {lease} ms: {stall}", file=sys.stderr)
                    else:
                        return cluster.check()
            self.fail("the scenario was inconclusive with every lease duration")

        return test

    return decorate


class Interoperability(unittest.TestCase):
    shared: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.shared = cls.enterClassContext(closing(Cluster(LEASES[0])))
        atexit.register(cls.shared.close)  # unittest skips class cleanups after an interrupt.

    @scenario()
    def test_contention(self, cluster: Cluster) -> None:
        ordinary = [cluster.keys_on(name, "job")[0] for name in cluster.names]
        names = [row for row in vectors("name") if (raw(row[0]), row[1], row[3]) == (mc.PREFIX, "", "0")]
        for key in ordinary + [raw(row[2]) for row in names if "\0" not in row[2]]:
            holder = Contender(cluster, "tool", key).wait()
            for side in ("python", "tool"):
                waiter = cluster.queued(Contender(cluster, side, key))
                holder.release()
                holder = waiter.wait()
                cluster.check()
            holder.release()
        for key in ordinary:
            cluster.drain([Contender(cluster, side, key) for side in ("python", "tool") * 2])

    @scenario()
    def test_crashed_holders(self, cluster: Cluster) -> None:
        waiters = []
        for first, second in SIDES:
            holder = Contender(cluster, first, f"crash/{first}".encode()).wait()
            waiters.append(cluster.queued(Contender(cluster, second, holder.key)))
            holder.interrupt(signal.SIGKILL)
        cluster.drain(waiters)

    @scenario()
    def test_renewals(self, cluster: Cluster) -> None:
        holders = [Contender(cluster, first, f"renew/{first}".encode()).wait() for first, _ in SIDES]
        waiters = [cluster.queued(Contender(cluster, side, h.key)) for h, (_, side) in zip(holders, SIDES)]
        # Outlast the first lease by the waiters' clocks, and its END by the server's clock.
        until = mc.now() + 1.5 * cluster.lease
        ends = [(cluster.home(h.key), int(entry.end)) for h in holders for entry in cluster.entries(h.key)[:1]]

        def outlasted() -> bool:
            return mc.now() > until and all(int(server.stats()["time"]) > end for server, end in ends)

        wait_until(lambda: any([w.acquired() for w in waiters]) or outlasted(), "the first leases have ended")
        for holder in holders:
            holder.release()
        cluster.drain(waiters)

    @scenario()
    def test_restart_under_holders(self, cluster: Cluster) -> None:
        # A suspended holder can neither reclaim its lock nor notice the loss, so only the restart guard protects it.
        name = cluster.names[1]
        keys = cluster.keys_on(name, "restart", 4)
        holders = [Contender(cluster, first, key) for (first, _), key in zip(SIDES * 2, keys)]
        waiters = [Contender(cluster, second, h.wait().key) for (_, second), h in zip(SIDES * 2, holders)]
        for waiter in waiters:
            cluster.queued(waiter)
        for holder in holders[2:]:
            holder.interrupt(signal.SIGSTOP)
        cluster.restart(name)
        for holder, waiter in zip(holders[:2], waiters):
            wait_until(
                lambda: any([w.acquired() and w is waiter for w in waiters]) or len(cluster.entries(holder.key)) > 1,
                f"{waiter.side} has the lock or waits behind a reclaimed one",
            )
            holder.release(may_lose=True)
        cluster.drain(waiters)

    def create_and_recreate(self, cluster: Cluster, creator: str, user: str) -> None:
        name = cluster.names[2]
        (key,) = cluster.keys_on(name, "metadata")
        for restart in (False, True):
            if restart:
                cluster.restart(name)
            first = Contender(cluster, creator, key)
            wait_until(lambda: first.acquired() or all(map(cluster.confirmed, cluster.names)), "the metadata exists")
            created = list(map(cluster.confirmed, cluster.names))
            cluster.drain([first, Contender(cluster, user, key)])
            self.assertTrue(all(created))
            self.assertEqual(list(map(cluster.confirmed, cluster.names)), created, f"{user} has changed the metadata")

    @scenario(fresh=True)
    def test_metadata_from_python(self, cluster: Cluster) -> None:
        self.create_and_recreate(cluster, "python", "tool")

    @scenario(fresh=True)
    def test_metadata_from_tool(self, cluster: Cluster) -> None:
        self.create_and_recreate(cluster, "tool", "python")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if sys.argv[1] == "--hold":
        sys.exit(hold(sys.argv[2], int(sys.argv[3]), bytes.fromhex(sys.argv[4])))
    tool = os.path.abspath(sys.argv.pop(1))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    unittest.main()
