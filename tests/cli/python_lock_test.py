"""Tests examples/lock.py under signals. Usage: with_memcached.sh python3 THIS_FILE TOOL"""
import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import time
import unittest

EXAMPLES = pathlib.Path(__file__).resolve().parents[2] / "examples"
SERVICE = """
import signal, sys
from lock import lock
signal.signal(signal.SIGINT, signal.default_int_handler)
for name in "HUP", "QUIT", "TERM", "USR1", "USR2", "TSTP":
    signal.signal(signal.Signals["SIG" + name], lambda *_: None)
exec(sys.argv[2])
try:
    with lock(sys.argv[1], "--request-timeout", "1m", *sys.argv[3:]):
        print("held", flush=True)
        input()
except KeyboardInterrupt:
    print("interrupted")
except RuntimeError as error:
    print(error)
"""


def tool(*arguments):
    return subprocess.run(["memcachedlock", "--request-timeout", "1m", *arguments],
                          capture_output=True, text=True)


class PythonLock(unittest.TestCase):
    def start(self, setup="", *options):
        service = subprocess.Popen(
            [sys.executable, "-B", "-c", SERVICE, self.id(), setup, *options], cwd=EXAMPLES,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True)

        def stop():
            with service, contextlib.suppress(ProcessLookupError):
                if service.returncode is None:
                    os.killpg(service.pid, signal.SIGKILL)
        self.addCleanup(stop)
        return service

    def hold(self, setup=""):
        service = self.start(setup)
        self.assertEqual(service.stdout.readline(), "held\n")
        return service

    def waiters(self):
        status = json.loads(tool("inspect", self.id(), "--json").stdout)
        return {waiter["pid"] for waiter in status["waiters"]}

    def wait_until(self, condition):
        deadline = time.monotonic() + 60
        while not condition():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.01)

    def finish(self, service, output):
        self.assertEqual(service.communicate("\n", timeout=60)[0], output)
        self.assertEqual(service.returncode, 0)

    def test_handled_signals_keep_the_lock(self):
        holder = self.hold("signal.signal(signal.SIGINT, lambda *_: None)")
        for name in "HUP", "INT", "QUIT", "TERM", "USR1", "USR2", "TSTP":
            os.killpg(holder.pid, signal.Signals["SIG" + name])
        self.assertEqual(tool("run", self.id(), "--wait", "300ms", "--", "true").returncode, 1)
        self.finish(holder, "")
        self.assertEqual(tool("inspect", self.id()).returncode, 1)

    def test_a_handled_signal_continues_the_wait(self):
        holder, waiter = self.hold(), self.start()
        self.wait_until(self.waiters)
        os.killpg(waiter.pid, signal.SIGTERM)
        self.finish(holder, "")
        self.finish(waiter, "held\n")

    def test_an_exception_cancels_the_wait(self):
        self.hold()
        for setup in "", "signal.signal(signal.SIGTERM, signal.SIG_IGN)":
            self.wait_until(lambda: not self.waiters())
            waiter = self.start(setup)
            self.wait_until(self.waiters)
            waiter.send_signal(signal.SIGINT)
            self.finish(waiter, "interrupted\n")

    def test_an_exception_or_a_crash_releases_the_lock(self):
        for number in signal.SIGINT, signal.SIGKILL:
            self.hold().send_signal(number)
            self.wait_until(lambda: tool("inspect", self.id()).returncode == 1)

    def test_lock_loss_is_reported(self):
        holder = self.hold()
        tool("break", self.id(), "--yes")
        self.finish(holder, f"the lock {self.id()} was lost: status 75\n")

    def nest(self, outer, inner, inner_key=None):
        setup = f"outer = lock({self.id()!r}, *{outer!r}); outer.__enter__()"
        if inner_key:
            setup += f"; sys.argv[1] = {inner_key!r}"
        service = self.start(setup, *inner)
        return service.communicate("\n", timeout=60)[0]

    def test_waiting_for_itself_is_an_error(self):
        for outer, inner, inner_key in [
                ([], [], None), ([], ["-s"], None), (["--shared"], [], None),
                (["--slots=2"], [], None), (["--scope", "a"], ["--scope=a"], None),
                ([], ["--prefix", "memcachedlock:"], None),
                (["--also", "second"], [], "second")]:
            self.assertIn("deadlock: this thread already holds", self.nest(outer, inner, inner_key))

    def test_other_nesting_works(self):
        for outer, inner in [(["-s"], ["--shared"]), (["--slots", "2"], ["--slots", "2"]),
                             ([], ["--scope", "other"]), ([], ["--prefix=other:"])]:
            self.assertEqual(self.nest(outer, inner), "held\n")
        for inner in ["--no-wait"], ["-xn"], ["-w", "10ms"], ["--wait=10ms"]:
            self.assertIn("was not acquired: status 1", self.nest([], inner))
        elsewhere = (f"outer = lock({self.id()!r}); outer.__enter__(); import os; "
                     "os.environ['MEMCACHEDLOCK_SERVERS'] = '127.0.0.1:port'")
        self.assertIn("status 64", self.start(elsewhere).communicate(timeout=60)[0])
        self.assertIn("status 64", self.nest([], ["--slots", "many"]))

    def test_a_thread_waits_for_other_threads_and_can_lock_again(self):
        setup = f"""
import threading, time
with lock({self.id()!r}): pass
entered = threading.Event()
def hold():
    with lock({self.id()!r}):
        entered.set()
        time.sleep(0.2)
threading.Thread(target=hold).start()
entered.wait()
"""
        self.finish(self.start(setup), "held\n")

    def test_a_forked_child_waits_for_its_parent(self):
        setup = f"""
import os
with lock({self.id()!r}):
    if child := os.fork():
        print("forked", flush=True)
    else:
        os.closerange(3, 1024)  # The parent's lock lasts while its pipe is open.
        with lock({self.id()!r}):
            os._exit(0)
assert os.waitpid(child, 0)[1] == 0
"""
        self.assertEqual(self.start(setup).communicate("\n", timeout=60)[0], "forked\nheld\n")

    def test_the_block_can_check_for_a_loss(self):
        code = """
import copy, sys, time
from lock import lock
try:
    with lock(sys.argv[1], "--lease", "3s", "--grace", "1h") as token:
        print(token.lost(), copy.deepcopy(token) == token, flush=True)
        while not token.lost():
            time.sleep(0.01)
except RuntimeError as error:
    print(token.lost(), error)
"""
        with subprocess.Popen([sys.executable, "-B", "-c", code, self.id()], cwd=EXAMPLES,
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as service:
            try:
                self.assertEqual(service.stdout.readline(), "False True\n")
                self.assertEqual(tool("break", self.id(), "--yes").returncode, 0)
                self.finish(service, f"True the lock {self.id()} was lost: status 75\n")
            finally:
                service.kill()

    def test_best_effort_mode_needs_no_token(self):
        self.finish(self.start("", "--best-effort"), "held\n")


if __name__ == "__main__":
    os.environ["PATH"] = f"{pathlib.Path(sys.argv.pop(1)).resolve().parent}:{os.environ['PATH']}"
    unittest.main()
