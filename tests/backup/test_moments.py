"""Point-in-time recovery from real object stores.

Random requests change keys, leases, users and znodes on three members, and the state is recorded at
many moments. Meanwhile leaders are killed, and the object store is frozen. Then the members are
destroyed, and each recorded state is restored by its time, started, and compared.
"""

import contextlib
import json
import random
import re
import signal

import pytest

from tests.backup.backup import Backup, now
from tests.backup.stores import Garage, Minio
from tests.harness.cluster import Cluster
from tests.harness.processes import CommandFailed
from tests.harness.waiting import eventually
from tests.zookeeper.tools import read_tree, zk

AMBIGUOUS = re.compile(r"time is ambiguous.* ([0-9a-f]+)@(\d+)-.*@(\d+)-", re.DOTALL)


class Workload:
    def __init__(self, cluster, seed):
        self.cluster = cluster
        self.random = random.Random(seed)
        self.leases = ["1"]

    def send(self):
        """Sends a random request, which may be refused."""
        ctl = self.cluster.ctl
        server = self.cluster.members[0].zookeeper_address
        name = f"k{self.random.randrange(30)}"
        value = self.random.randbytes(self.random.choice([4, 4, 3000])).hex()
        weights = {
            lambda: ctl("put", name, value): 6,
            lambda: ctl("put", name, value, "--lease", self._grant_lease()): 2,
            lambda: ctl("lease", "revoke", self.random.choice(self.leases)): 2,
            lambda: ctl("del", "--prefix", name): 2,
            lambda: ctl("user", "add", f"{name}:secret"): 1,
            lambda: ctl("user", "delete", name): 1,
            lambda: zk(server, "create", f"/{name}", value): 2,
            lambda: zk(server, "set", f"/{name}", value): 1,
            lambda: zk(server, "delete", f"/{name}"): 1,
        }
        [request] = self.random.choices(list(weights), weights.values())
        with contextlib.suppress(CommandFailed):
            request()

    def _grant_lease(self):
        self.leases.append(self.cluster.ctl("lease", "grant", 3600).split()[1])
        return self.leases[-1]


def state_of(cluster):
    def read():
        keys = json.loads(cluster.ctl("get", "", "--prefix", "-w", "json"))
        del keys["header"]
        return keys | {
            "leases": sorted(cluster.ctl("lease", "list").splitlines()),
            "users": cluster.ctl("user", "list"),
            "znodes": read_tree(cluster.members[0].zookeeper_address),
        }

    return eventually("the state can be read", read)


def record_moments(cluster, store, seed, count):
    """Runs the workload and the faults. Returns the state at each moment, by its time."""
    workload = Workload(cluster, seed)
    moments = {}
    for turn in range(count):
        if turn % 20 == 5:
            store.process.send_signal(signal.SIGSTOP)
        if turn % 20 == 14:
            store.process.send_signal(signal.SIGCONT)
        for _ in range(8):
            workload.send()
        if turn % 4 == 3:
            leader = cluster.leader()
            leader.kill()
            leader.start()
            cluster.wait_healthy()
        state = state_of(cluster)
        moments[now(pause=0.1)] = state
    store.process.send_signal(signal.SIGCONT)
    return moments


def candidate_points(refusal):
    """Returns the points between the two that the error about an ambiguous time names."""
    found = AMBIGUOUS.search(str(refusal))
    assert found, refusal
    timeline, first, last = found.groups()
    return [f"{timeline}@{index}" for index in range(int(first), int(last) + 1)]


@pytest.mark.parametrize("start_store", [Minio, Garage], ids=["minio", "garage"])
def test_every_moment_is_restored_exactly(sandbox, start_store, seed, quick):
    """The backup has no gap after leaders die and the store freezes, and restores 50 moments."""
    store = start_store(sandbox)
    backup = Backup(sandbox, store)
    flags = ["--bcrypt-cost=4", "--snapshot-count=20", "--snapshot-catchup-entries=2"]
    cluster = backup.cluster(3, *flags, interval="500ms").start()
    backup.wait_for_snapshot()
    moments = record_moments(cluster, store, seed, 16 if quick else 50)
    assert list(moments.values())[-1]["kvs"]
    backup.put(cluster, "end", "")
    _heading, *ranges = backup.ctl("list").splitlines()
    assert len(ranges) == 1
    cluster.wipe()
    backup.ctl("verify")

    # The restored member must not write to the backup.
    restored = Cluster(sandbox, 1, zookeeper=True, prefix="restored")

    def state_at(target):
        backup.restore(restored, target)
        return state_of(restored.start())

    ambiguous = []
    for moment, state in moments.items():
        try:
            assert state_at(moment) == state, moment
        except CommandFailed as refusal:
            # If a leader dies before it can upload, the time of its writes is uncertain by the
            # length of the election. On a busy machine, that exceeds the pauses around a moment.
            assert state in map(state_at, candidate_points(refusal)), moment
            ambiguous.append(moment)
    print(f"{len(ambiguous)} of {len(moments)} moments were ambiguous")
    assert len(ambiguous) <= len(moments) // 4
