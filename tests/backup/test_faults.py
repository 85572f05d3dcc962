"""Each case combines the continuous backup with one other fault."""

import os
import signal
import time
from pathlib import Path

import pytest

from tests.backup.backup import POINT, Backup, new_key, now
from tests.backup.stores import Directory, Minio
from tests.harness import programs
from tests.harness.processes import CommandFailed, run
from tests.harness.waiting import eventually
from tests.zookeeper.wire import Session

UPLOADED = "has uploaded a snapshot"


@pytest.fixture(params=[Directory, Minio], ids=["directory", "minio"])
def backup(request, sandbox):
    return Backup(sandbox, request.param(sandbox))


def prepend(path, line):
    path.write_text(line + path.read_text())


def rotate_key(backup):
    """Makes a new key the current one, so that a snapshot is due."""
    prepend(backup.key_file, new_key())


def put_bytes(cluster, key, value, **options):
    return run(*cluster.ctl_command("put", key), input=value, text=False, **options)


def wait_for_problem(member, kind):
    metric = f'tenure_backup_problem{{kind="{kind}"}}'
    eventually(f"{metric} is set", lambda: member.metrics().get(metric) == 1)


def lead_with_clock(cluster, offset):
    """Runs the cluster for a few seconds with a wrong clock, and then with the correct one."""
    programs.debian("libfaketime")
    [library] = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
    cluster.kill()
    cluster.start(
        env={"LD_PRELOAD": library, "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": 1}
    )
    cluster.ctl("put", "clock", "wrong")
    time.sleep(4)
    cluster.kill()
    cluster.start()


def candidate_revisions(backup, target):
    """Returns the revision at a time or, if that is ambiguous, those that the error offers."""
    try:
        text = backup.replay(target)
    except CommandFailed as refusal:
        text = str(refusal)
    return [backup.revision_at(point) for point in POINT.findall(text)]


def test_a_damaged_value_does_not_stop_the_log(backup):
    """A member that has lost an old value uploads its log, and snapshots after a compaction."""
    cluster = backup.cluster(1).start("--snapshot-count=5")
    [member] = cluster.members
    backup.put(cluster, "first", "value")
    put_bytes(cluster, "large", os.urandom(100_000))
    for _ in range(20):
        cluster.ctl("put", "large", "small")
    snapshots = member.data_dir / "member/snap"
    eventually("the value is in a file", lambda: any(snapshots.glob("*.data")))
    backup.put(cluster, "key", "value")
    member.kill()

    [path] = snapshots.glob("*.data")
    with open(path, "r+b") as file:
        file.seek(50_000)
        file.write(b"damage")
    rotate_key(backup)
    member.start().wait_for_log("lost the value")
    wait_for_problem(member, "snapshot")
    time.sleep(8)
    backup.put(cluster, "key", "later")
    assert backup.revision_at("latest") == 25
    backup.ctl("verify")

    # Without the lost history, there is a complete snapshot again.
    cluster.ctl("compaction", 25)
    member.process.wait_for_log(UPLOADED)


def test_a_forced_cluster_renews_no_lease_or_session(backup):
    """After --force-new-cluster, a lock remains, but its holder cannot keep it."""
    cluster = backup.cluster(1).start()
    lease = cluster.ctl("lease", "grant", 600).split()[1]
    cluster.ctl("put", "lock", "held", "--lease", lease)
    session = Session(cluster.connect_string)
    session.disconnect()
    assert Session(cluster.connect_string, resumes=session).timeout_ms > 0

    cluster.kill()
    cluster.start("--force-new-cluster")
    with pytest.raises(CommandFailed, match="not found|expired"):
        cluster.ctl("lease", "keep-alive", "--once", lease)
    assert Session(cluster.connect_string, resumes=session).timeout_ms <= 0
    assert cluster.ctl("get", "lock", "--print-value-only") == "held"


def test_a_comment_in_the_key_file_is_not_a_key(sandbox, backup):
    """A copy of the key file without the comment decrypts the backup."""
    saved = sandbox.write("saved.key", backup.key_file.read_text())
    prepend(backup.key_file, "# rotated in December by the platform team\n")
    backup.put(backup.cluster(1).start(), "key", "value")
    assert backup.revision_at("latest", "--backup-key-file", saved) == 2


def test_wrong_clocks_do_not_select_a_wrong_state(backup):
    """A restore by time gives the right state, or an error with it among the candidates."""
    cluster = backup.cluster(1).start()
    backup.put(cluster, "key", 2)
    before = now()
    backup.put(cluster, "key", 3)
    lead_with_clock(cluster, "-2d")
    lead_with_clock(cluster, "+1h")
    backup.put(cluster, "key", 6)
    after = now()
    backup.put(cluster, "key", 7)
    assert 2 in candidate_revisions(backup, before)
    assert 6 in candidate_revisions(backup, after)


def test_a_rollback_of_the_disk_starts_another_timeline(sandbox, backup):
    """A member that starts from an old copy of its data does not overwrite the backup."""
    cluster = backup.cluster(1).start()
    [member] = cluster.members
    copy = sandbox.path / "copy"
    backup.put(cluster, "key", 2)
    member.kill()
    run("cp", "--archive", member.data_dir, copy)
    cluster.start()
    backup.put(cluster, "key", 3)
    point = backup.latest_point()

    cluster.wipe()
    copy.rename(member.data_dir)
    cluster.start()
    for _ in range(9):
        cluster.ctl("put", "other", "value")
    backup.put(cluster, "other", "value")

    assert "revision 3, 1 keys" in backup.replay(point)
    with pytest.raises(CommandFailed, match="several histories"):
        backup.replay("latest")
    assert backup.revision_at("latest", "--timeline", point.partition("@")[0]) == 3
    backup.ctl("verify")


def test_a_clock_ahead_of_the_retention_deletes_nothing(backup):
    """The oldest of five snapshots survives a leader whose clock is eight days ahead."""
    cluster = backup.cluster(1)
    for _ in range(5):
        cluster.kill()
        rotate_key(backup)
        cluster.start().members[0].process.wait_for_log(UPLOADED)
        backup.put(cluster, "key", "value")
    lead_with_clock(cluster, "+8d")
    assert backup.revision_at(2) == 2


def test_a_member_with_another_key_gives_up_leadership(sandbox, backup):
    """A member that cannot read the backup reports that, and lets another one continue it."""
    cluster = backup.cluster(3).start()
    backup.put(cluster, "key", 2)
    member = cluster.members[2]
    member.stop()
    other_key = sandbox.write("other.key", new_key())
    member.command = backup.server_command(TENURE_BACKUP_KEY_FILE=other_key)
    member.start()
    cluster.wait_healthy()
    wait_for_problem(member, "unreadable")

    rows = [line.split(", ") for line in cluster.ctl("member", "list").splitlines()]
    ids = {name: member_id for member_id, _, name, *_ in rows}
    cluster.ctl("move-leader", ids[member.name])
    member.process.wait_for_log("transferring leadership: this member cannot read")
    backup.put(cluster, "key", 3)
    assert backup.revision_at("latest") == 3


def test_two_clusters_at_one_url_are_not_confused(backup):
    """The second cluster logs a warning, and a restore by time names both."""
    cluster = backup.cluster(1).start()
    backup.put(cluster, "cluster", "lost")
    cluster.wipe()
    cluster.start("--initial-cluster-token=other", "--bootstrap-despite-backup")
    backup.put(cluster, "cluster", "other")
    backup.put(cluster, "cluster", "other")
    target = now()
    backup.put(cluster, "cluster", "other")
    with pytest.raises(CommandFailed, match="of cluster .* of cluster "):
        backup.replay(target)
    assert "another cluster" in cluster.logs()


def test_a_clean_stop_uploads_the_last_writes(backup):
    """All members get SIGTERM at once, long before the next upload is due."""
    cluster = backup.cluster(3, interval="1h").start()
    backup.wait_for_snapshot()
    cluster.ctl("put", "key", "value")
    for member in cluster.members:
        member.process.send_signal(signal.SIGTERM)
    assert [member.process.wait() for member in cluster.members] == [0, 0, 0]
    assert backup.revision_at("latest") == 2


def test_a_value_at_the_size_limit_is_restored(backup):
    """`restore --apply` writes back the largest value that a put can have."""
    limit = 10_000
    cluster = backup.cluster(1, f"--max-request-bytes={limit}").start()
    backup.wait_for_snapshot()
    assert any(
        put_bytes(cluster, "a/large", bytes(size), check=False).returncode == 0
        for size in range(limit, limit - 200, -1)
    )
    backup.put(cluster, "a/later", "value")
    cluster.ctl("del", "--prefix", "a/")
    backup.ctl("restore", "--to=3", "--prefix=a/", "--apply", f"--endpoints={cluster.endpoints}")
    assert cluster.ctl("get", "--prefix", "a/", "--keys-only").split() == ["a/large", "a/later"]
