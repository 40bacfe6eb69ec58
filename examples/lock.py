"""A lock for Python, held by the program memcachedlock while a block runs."""
import contextlib
import subprocess


@contextlib.contextmanager
def lock(key, *options):
    """Holds the lock of key, and gives its fencing token. The options are those of `run`."""
    command = ["memcachedlock", "run", f"--key={key}", *options, "--",
               "sh", "-c", 'echo "${MEMCACHEDLOCK_TOKENS:-$MEMCACHEDLOCK_TOKEN}"; exec cat']
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          text=True) as holder:
        token = holder.stdout.readline().strip()
        if token:
            yield token
            holder.stdin.close()  # ends cat, and so the lock
        if holder.wait() != 0 or not token:
            what = "was lost" if token else "was not acquired"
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
