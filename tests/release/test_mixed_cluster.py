"""An arm64 member under qemu-user, in a cluster with two x86-64 members."""

import json
import random
import time

import pytest

from tests.harness.cluster import Cluster
from tests.harness.waiting import eventually

# An emulated leader is slow.
ELECTION_TIMEOUT_SECONDS = 10
FLAGS = [
    # A member that misses one call of `write` needs a snapshot.
    "--snapshot-count=10",
    "--snapshot-catchup-entries=1",
    f"--election-timeout={ELECTION_TIMEOUT_SECONDS * 1000}",
]


def status(member):
    return json.loads(member.ctl("endpoint", "status", "-w", "json"))[0]["Status"]


def write(member, prefix):
    """Writes keys with values of many sizes, a lease and a tombstone."""
    values = random.Random(prefix)
    for number in range(1, 41):
        member.ctl("put", f"{prefix}/{number % 30}", input=values.randbytes(number**3).hex())
    lease = member.ctl("lease", "grant", 3600).split()[1]
    member.ctl("put", f"{prefix}/leased", "value", f"--lease={lease}")
    member.ctl("del", f"{prefix}/1")


def check_equal_states(cluster, keys):
    # After a linearizable read, a member has applied all writes.
    contents = {member.ctl("get", "", "--prefix") for member in cluster.members}
    assert [len(text.splitlines()) for text in contents] == [2 * keys]
    responses = json.loads(cluster.ctl("endpoint", "hashkv", "-w", "json"))
    hashes = [response["HashKV"]["hash"] for response in responses]
    assert hashes == [hashes[0]] * 3


@pytest.mark.parametrize("sender_is_arm64", [False, True], ids=["to-arm64", "from-arm64"])
def test_snapshot_transfer(sandbox, arm64, sender_is_arm64):
    """Hashes are equal after replication, after a snapshot transfer, and after a restart."""
    cluster = Cluster(sandbox, 3, *FLAGS, tls=True)
    cluster.client_flags += ["--dial-timeout=30s", "--command-timeout=60s"]
    sender, receiver, _ = cluster.members
    (sender if sender_is_arm64 else receiver).command = [*arm64.with_oldest_glibc(), "serve"]
    cluster.start()
    cluster.ctl("move-leader", f"{status(sender)['header']['member_id']:x}")
    eventually("the sender leads", lambda: cluster.leader() is sender)
    term = status(sender)["raftTerm"]
    write(receiver, "replicated")
    check_equal_states(cluster, keys=30)

    receiver.kill()
    # The leader keeps its log for a follower that has responded within 2.25 election timeouts.
    time.sleep(3 * ELECTION_TIMEOUT_SECONDS)
    write(sender, "missed")
    cluster.start()
    assert receiver.metrics()["tenure_snapshots_installed_total"] >= 1
    assert status(sender)["raftTerm"] == term, "another leader may have sent the snapshot"
    check_equal_states(cluster, keys=60)

    receiver.kill()
    cluster.start()
    check_equal_states(cluster, keys=60)
