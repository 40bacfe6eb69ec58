"""A distributed lock for Python, held by the memcachedlock tool while a block runs."""
import argparse
import contextlib
import os
import select
import signal
import subprocess
import threading

# Terminals and service managers signal all of an application's processes. The command that holds
# the lock ignores these signals, so that the lock lasts through a graceful shutdown.
_SIGNALS = ["HUP", "INT", "QUIT", "TERM", "USR1", "USR2", "TSTP"]
_HOLD = (f'trap "" {" ".join(_SIGNALS)}; '
         'echo "${MEMCACHEDLOCK_TOKENS:-$MEMCACHEDLOCK_TOKEN}"; exec cat')
_INTERRUPTED = [-signal.Signals["SIG" + name] for name in _SIGNALS]
_thread = threading.local()


class Token(str):
    """The fencing token of a held lock."""

    def __new__(cls, text, pipe):
        token = super().__new__(cls, text)
        token._pipe = pipe
        return token

    def __reduce__(self):
        return str, (str(self),)  # A pipe cannot be copied or pickled.

    def lost(self):
        """Returns whether the lock was lost or its block has ended, without waiting."""
        if self._pipe.closed:
            return True
        poller = select.poll()
        poller.register(self._pipe, select.POLLIN)
        return bool(poller.poll(0))


class _Parser(argparse.ArgumentParser):
    def error(self, message):
        raise ValueError(message)


def _describe(key, options):
    """Returns the options that decide whether two locks exclude each other."""
    parser = _Parser(add_help=False, allow_abbrev=False)
    parser.add_argument("--servers", default=os.environ.get("MEMCACHEDLOCK_SERVERS"))
    parser.add_argument("--prefix", default="memcachedlock:")
    parser.add_argument("--scope", default="")
    parser.add_argument("--also", action="append", default=[key])
    parser.add_argument("--slots", type=int, default=1)
    parser.add_argument("--shared", "-s", action="store_true")
    parser.add_argument("--wait", "-w")
    parser.add_argument("--no-wait", "--nonblock", "--nb", "-n", action="store_true")
    parser.add_argument("-x", "-e", "-F", action="store_true")  # They can be combined with -n.
    try:
        found = parser.parse_known_args([str(option) for option in options])[0]
    except ValueError:
        return argparse.Namespace(names=set(), is_exclusive=False, has_limit=True)
    return argparse.Namespace(
        names={(found.servers, found.prefix, found.scope, str(name)) for name in found.also},
        is_exclusive=not found.shared and found.slots == 1,
        has_limit=found.no_wait or found.wait is not None)


@contextlib.contextmanager
def lock(key, *options):
    """Holds the lock on key, and yields its fencing token. The options are those of `run`.

    A loss does not interrupt the block, so check token.lost() before each step of a long task.
    It relies on the tool, so it is late after a suspension, and misses a loss with --on-lost=ignore
    or if the helper process of --no-fork is killed.

    Raises RuntimeError if the lock is not acquired or is lost, or if the thread would wait for
    itself without a limit. Pass --wait if pool threads acquire locks on behalf of others, as with
    asyncio.to_thread().

    Leaving the block waits for any child process that was forked inside it, because the child
    inherits the pipe. "Locking from other languages" in the man page lists further limitations.
    """
    wanted = _describe(key, options)
    held = vars(_thread).setdefault(str(os.getpid()), [])  # A forked child holds nothing.
    for other in [] if wanted.has_limit else list(held):
        if (other.is_exclusive or wanted.is_exclusive) and other.names & wanted.names:
            *_, name = (other.names & wanted.names).pop()
            raise RuntimeError(f"deadlock: this thread already holds the lock {name}; lock it only "
                               "once, or pass --wait if another thread will release it")
    if not any(str(option).startswith("--on-lost") for option in options):
        options += ("--on-lost=kill",)  # The command ignores SIGTERM, which would delay lost().
    command = ["memcachedlock", "run", f"--key={key}", *options, "--", "sh", "-c", _HOLD]
    while True:
        # Leaving this block closes the pipes, which ends cat and releases the lock.
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                              text=True) as holder:
            try:
                line = holder.stdout.readline()
            except BaseException:
                # Cancel the wait, as after Ctrl-C. The tool inherits an ignored SIGTERM.
                ignores_sigterm = signal.getsignal(signal.SIGTERM) == signal.SIG_IGN
                holder.send_signal(signal.SIGKILL if ignores_sigterm else signal.SIGTERM)
                raise
            if line:
                held.append(wanted)
                try:
                    yield Token(line.strip(), holder.stdout)
                finally:
                    held.remove(wanted)
        # Keep waiting if a signal ended the tool's wait but this process has survived it.
        if line or holder.returncode not in _INTERRUPTED:
            break
    if holder.returncode != 0 or not line:
        what = "was lost" if line else "was not acquired"
        raise RuntimeError(f"the lock {key} {what}: status {holder.returncode}")


if __name__ == "__main__":
    with lock("reports/daily") as token:
        print("one process at a time, with a token of", len(token), "characters")
        try:
            with lock("reports/daily", "--no-wait"):
                print("never reached")
        except RuntimeError as error:
            print(error)

# Prints:
# one process at a time, with a token of 33 characters
# the lock reports/daily was not acquired: status 1
