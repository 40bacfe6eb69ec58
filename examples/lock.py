"""A distributed lock for Python, held by the memcachedlock tool while a block runs."""
import contextlib
import signal
import subprocess

# Terminals and service managers signal all of an application's processes. The command that holds
# the lock ignores these signals, so that the lock lasts through a graceful shutdown.
_SIGNALS = ["HUP", "INT", "QUIT", "TERM", "USR1", "USR2", "TSTP"]
_HOLD = (f'trap "" {" ".join(_SIGNALS)}; '
         'echo "${MEMCACHEDLOCK_TOKENS:-$MEMCACHEDLOCK_TOKEN}"; exec cat')
_INTERRUPTED = [-signal.Signals["SIG" + name] for name in _SIGNALS]


@contextlib.contextmanager
def lock(key, *options):
    """Holds the lock on key, and yields its fencing token. The options are those of `run`."""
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
                yield line.strip()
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
