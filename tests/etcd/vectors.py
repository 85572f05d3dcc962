"""Records the responses of a real etcd as test vectors of server/store.

The arguments are those of the Go program in record/, with paths from the repository's root:

    tests/python -m tests.etcd.vectors -random 42 -steps 1000 -out server/store/tests/vectors/NAME
    tests/python -m tests.etcd.vectors -replay server/store/tests/vectors/NAME
"""

import subprocess
import sys

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.sandbox import Sandbox

# etcd's limit on operations per transaction. It is low, so that short transactions exceed it, and
# must equal the limit in server/store/tests/integration/vectors.rs.
MAX_TXN_OPS = 8


def record(sandbox, *arguments):
    """Runs the recorder against a new etcd, and restarts that whenever the recorder asks."""
    program = programs.go("tests", "./etcd/record")
    flags = [f"--max-txn-ops={MAX_TXN_OPS}", "--unsafe-no-fsync"]
    [member] = Cluster(sandbox, 1, *flags, system="etcd").members
    member.start()
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    recorder = sandbox.start("record", program, f"-address={member.address}", *arguments, **pipes)
    with recorder.popen.stdin as confirmations, recorder.popen.stdout as requests:
        for request in requests:
            assert request == b"restart\n", request
            member.stop()
            member.start()
            confirmations.write(b"\n")
    recorder.finish()


if __name__ == "__main__":
    with Sandbox() as sandbox:
        record(sandbox, *sys.argv[1:])
