"""Two hours of a cluster that is configured as in production."""

import contextlib
import itertools
import json
import secrets
import shutil
import time

import pytest

from tests.endurance.samples import Samples, disk_mib
from tests.endurance.workloads import Kubernetes, Logins, ZooKeeper
from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import run
from tests.harness.sandbox import repeating
from tests.harness.waiting import eventually

# Retention periods and log sizes are small, so that everything is recycled many times in the run.
HISTORY_SECONDS = 60
RECYCLING = ["--backup-retention=5m", "--audit-log-maxsize=1", "--audit-log-maxbackup=3"]
# The user of the harness's own certificate, and that of kube-apiserver.
ADMINISTRATORS = ["root", "leaf", "apiserver"]


def start_cluster(sandbox, backup_flags):
    cluster = Cluster(sandbox, 3, *backup_flags, *RECYCLING, tls=True, zookeeper=True)
    for member in cluster.members:
        audit_log = sandbox.write(f"audit-{member.name}/audit.jsonl", "")
        member.flags = [
            f"--audit-log-path={audit_log}",
            f"--listen-zookeeper-urls=tls://{member.zookeeper_address}",
        ]
    cluster.start()
    for user in ADMINISTRATORS:
        cluster.ctl("user", "add", user, "--no-password")
        cluster.ctl("user", "grant-role", user, "root")
    cluster.ctl("auth", "enable")
    return cluster


def member_id(member):
    status = json.loads(member.ctl("status", "--write-out=json"))
    return f"{status[0]['Status']['header']['member_id']:x}"


def kill_and_recover(cluster, victim, *, as_leader, is_replaced):
    """Kills a member, and restarts it with its data or replaces it by an empty one."""
    survivor = cluster.members[0]
    victim_id = member_id(victim)
    leader_id = victim_id if as_leader else member_id(survivor)
    eventually("leadership moves", lambda: cluster.ctl("move-leader", leader_id))
    victim.kill()
    time.sleep(5)
    if is_replaced:
        add = ["member", "add", victim.name, f"--peer-urls={victim.peer_url}"]
        eventually("the member is removed", lambda: survivor.ctl("member", "remove", victim_id))
        eventually("its successor is added", lambda: survivor.ctl(*add))
        shutil.rmtree(victim.data_dir)
    cluster.start("--initial-cluster-state=existing")
    eventually("the member votes", lambda: victim.metrics()["etcd_server_is_learner"] == 0)


def check_agreement(cluster):
    """Compares the members' hashes at a new revision, and returns that revision."""
    response = json.loads(cluster.ctl("put", "last", "write", "--write-out=json"))
    revision = response["header"]["revision"]
    hashes = eventually("all have applied it", lambda: cluster.ctl("hash", f"--rev={revision}"))
    hashes = [line.split(", ")[1] for line in hashes.splitlines()]
    assert hashes == [hashes[0]] * 3
    assert cluster.ctl("alarm", "list") == ""
    return revision


def restore(cluster, backup_flags, revision):
    """Destroys the cluster, and restores it from its backup."""
    backup = [programs.tenure(), "backup"]
    restore = [*backup, "restore", *backup_flags, f"--to={revision}"]
    snapshot = cluster.sandbox.path / "snapshot.db"
    eventually("the last write is uploaded", lambda: run(*restore, f"--output={snapshot}"))
    cluster.wipe()
    run(*backup, "verify", *backup_flags)
    for member in cluster.members:
        run(*restore, *member.identity())
    cluster.start()


@pytest.mark.timeout(3 * 3600)
def test_resources_level_off_and_nothing_is_lost(sandbox, quick):
    """Members are killed and replaced for two hours; the plot goes to target/endurance."""
    kills = 4 if quick else 40
    seconds_per_kill = 15 if quick else 180
    key = sandbox.write("backup.key", secrets.token_hex(32))
    (sandbox.path / "backup").mkdir()
    backup_flags = [f"--backup-url=file://{sandbox.path}/backup", f"--backup-key-file={key}"]
    cluster = start_cluster(sandbox, backup_flags)
    survivor = cluster.members[0].process
    workloads = [Kubernetes(cluster, "apiserver", HISTORY_SECONDS), ZooKeeper(cluster)]
    logins = Logins(cluster)
    samples = Samples()

    def sample():
        for member in cluster.running():
            samples.add_member(member)
        for workload in workloads:
            samples.add_latencies(workload)
        for name in ("backup", "audit-n1"):
            samples.add("backup and audit log, MiB", name, disk_mib(sandbox.path / name))

    faults = itertools.cycle(itertools.product((True, False), repeat=2))
    with contextlib.ExitStack() as background:
        background.callback(samples.save, programs.TARGET / "endurance")
        background.enter_context(repeating(sample, seconds_per_kill / 9))
        background.enter_context(repeating(logins.step, 5))
        for workload in workloads:
            background.enter_context(repeating(workload.step, workload.PAUSE_SECONDS))
        for number in range(1, kills + 1):
            time.sleep(max(0, number * seconds_per_kill - samples.minute() * 60))
            for member in cluster.members:
                member.process.check_running()
            samples.kills.append(samples.minute())
            as_leader, is_replaced = next(faults)
            victim = cluster.members[1 + number // 4 % 2]
            kill_and_recover(cluster, victim, as_leader=as_leader, is_replaced=is_replaced)

    survivor.check_running()
    values = [workload.check() for workload in workloads]
    restore(cluster, backup_flags, check_agreement(cluster))
    for workload, expected in zip(workloads, values, strict=True):
        print(f"{workload.name}: {sum(expected)} increments, {workload.errors} errors")
        restored = eventually("the client reconnects", workload.check, retry_on=workload.UNCERTAIN)
        assert restored == expected
        assert sum(expected) > kills * seconds_per_kill
        assert workload.errors <= 3 * kills
    assert logins.successes > kills * seconds_per_kill / 10
    audit_log = "".join(path.read_text() for path in sandbox.path.glob("audit-*/*"))
    assert all(text in audit_log for text in ('"script"', '"apiserver"', '"/counter-'))
    # A quick run ends before anything has been recycled.
    if not quick:
        assert samples.growth({"n1", "backup", "audit-n1", *(it.name for it in workloads)}) == []


def test_a_leak_counts_as_growth_but_a_sawtooth_does_not():
    """The check of the long run, on synthetic series."""
    samples = Samples()
    for minute in range(120):
        samples.add("memory, MiB", "leak", 30 + minute / 3)
        samples.add("memory, MiB", "sawtooth", min(minute, 30) + minute % 7 * 5)
    assert samples.growth({"leak"}) != []
    assert samples.growth({"sawtooth"}) == []
