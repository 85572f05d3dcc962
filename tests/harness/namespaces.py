"""Linux namespaces for the calling thread, and for the threads and processes that it starts."""

import contextlib
import ctypes
import os
from unittest import mock

from tests.harness import programs
from tests.harness.processes import run

CLONE_FS = 0x200
CLONE_NEWNS = 0x20000
CLONE_NEWNET = 0x40000000


def _call(function, *arguments):
    # The module `os` has `unshare` and `setns` only from Python 3.12 on.
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


@contextlib.contextmanager
def _unshared(name, flag):
    directory = os.getcwd()
    with open(f"/proc/thread-self/ns/{name}") as original:
        _call("unshare", flag)
        try:
            yield
        finally:
            # Entering a mount namespace resets the working directory, which other threads must
            # therefore not share.
            _call("unshare", CLONE_FS)
            _call("setns", original.fileno(), flag)
            os.chdir(directory)


@contextlib.contextmanager
def private_network():
    """A network with only a loopback device. Nothing can be downloaded in it. Needs root."""
    programs.debian("iproute2")
    direct = {name: it for name, it in os.environ.items() if not name.lower().endswith("_proxy")}
    with _unshared("net", CLONE_NEWNET), mock.patch.dict(os.environ, direct, clear=True):
        run("ip", "link", "set", "lo", "up")
        yield


@contextlib.contextmanager
def private_mounts():
    """A mount table whose additions disappear with its last process. Needs root."""
    with _unshared("mnt", CLONE_NEWNS):
        run("mount", "--make-rprivate", "/")
        yield
