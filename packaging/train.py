"""Runs the loads that produce the compiler's profile, on the binary that TENURE names.

Code that these loads do not execute is optimized for size.
"""

import signal

from tests.harness.cluster import Cluster
from tests.harness.load import Load
from tests.harness.sandbox import Sandbox

BRIEFLY = ["--seconds=2", "--warm-up-seconds=0", "--connections=6"]
LOADS = [
    "put --clients 1",
    "put --clients 200 --fill --key-space 200000 --value-bytes 16-1024",
    "put --clients 50",
    "get --clients 50",
    "get --clients 50 --serializable",
    "mixed --clients 50",
    "txn --clients 50",
    "range --clients 50",
    "range --clients 50 --range-keys 10000",
    "watch --clients 50",
    "watch --clients 50 --key-space 1000",
    "lease --clients 50",
    "lock --clients 50",
]


def train(loads, *flags):
    with Sandbox() as sandbox:
        cluster = Cluster(sandbox, 3, *flags).start()
        for load in loads:
            print(Load(cluster, *load.split(), *BRIEFLY).process.finish())
        # A process writes its profile only when it exits normally.
        for member in cluster.members:
            member.stop()


if __name__ == "__main__":
    # A terminated run must also stop its processes.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    train(LOADS)
    train(["put --value-bytes 1000-50000"], "--auto-compaction-retention=1s")
