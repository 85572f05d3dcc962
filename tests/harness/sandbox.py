"""The owner of a scenario's files, ports and processes."""

import collections
import contextlib
import itertools
import random
import shutil
import socket
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness.processes import Process

# These ports are below the ephemeral range, so no outgoing connection can take the port of a member
# that is restarting.
PORTS = range(27000, 32000)
_candidates = itertools.cycle(random.sample(PORTS, len(PORTS)))


class Sandbox(contextlib.ExitStack):
    """A temporary directory, `path`, with the ports and processes that belong to it.

    Leaving the context releases everything in reverse order, including whatever was added with
    `callback` or `enter_context`.
    """

    # The sandboxes that have not been closed. The report of a failure shows their logs.
    active = []

    def __init__(self):
        super().__init__()
        self.path = Path(tempfile.mkdtemp(prefix="tenure-"))
        # Some programs run as another user.
        self.path.chmod(0o711)
        self.callback(shutil.rmtree, self.path, ignore_errors=True)
        Sandbox.active.append(self)
        self.callback(Sandbox.active.remove, self)

    def port(self, count=1):
        """Returns the first of `count` consecutive free TCP ports, which no other sandbox gets."""
        for first in itertools.islice(_candidates, len(PORTS)):
            with contextlib.suppress(OSError), contextlib.ExitStack() as locks:
                for port in range(first, first + count):
                    # The UDP port of the same number serves as a lock that dies with this process.
                    lock = locks.enter_context(socket.socket(type=socket.SOCK_DGRAM))
                    lock.bind(("127.0.0.1", port))
                    socket.create_server(("127.0.0.1", port)).close()
                self.enter_context(locks.pop_all())
                return first
        raise RuntimeError(f"no free port in {PORTS}")

    def address(self):
        """Returns a free loopback address, as `host:port`."""
        return f"127.0.0.1:{self.port()}"

    def write(self, name, text):
        """Writes a file, creating its parent directories, and returns its path."""
        path = self.path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def start(self, name, *command, **options):
        """Starts a `Process` that logs to `NAME.log`. The options are those of `run`."""
        process = Process(command, self.path / f"{name}.log", **options)
        self.callback(process.kill)
        return process

    def log_tails(self, lines=25):
        """Returns the end of each log file, by the file's name."""
        tails = {}
        for path in sorted(self.path.glob("*.log")):
            with open(path, errors="backslashreplace") as log:
                tail = collections.deque(log, lines)
            tails[path.name] = "\n".join(line.rstrip()[:400] for line in tail)
        return tails


@contextlib.contextmanager
def repeating(action, interval=0.0):
    """Calls `action` repeatedly in a thread until the block ends, and then raises its error."""
    stop = threading.Event()

    def repeat():
        action()
        while not stop.wait(interval):
            action()

    with ThreadPoolExecutor(1) as executor:
        future = executor.submit(repeat)
        try:
            yield
        finally:
            stop.set()
        future.result()
