"""Members on full volumes of several file systems. Needs loop devices."""

import json
import secrets
import time

import pytest

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.namespaces import private_mounts
from tests.harness.processes import CommandFailed, run
from tests.harness.waiting import eventually

VOLUME_SIZE = "320M"
MKFS_PACKAGES = {"ext4": "e2fsprogs", "xfs": "xfsprogs", "btrfs": "btrfs-progs"}

pytestmark = [pytest.mark.root, pytest.mark.parametrize("file_system", ["tmpfs", *MKFS_PACKAGES])]


@pytest.fixture
def soon(file_system):
    """`eventually`, with the time that a member has to recover on this file system."""
    # btrfs frees the space of a deleted file only at its next commit, half a minute later.
    seconds = 60 if file_system == "btrfs" else 20
    return lambda what, condition: eventually(what, condition, seconds=seconds)


def mount_volume(sandbox, file_system, name):
    volume = sandbox.path / name
    volume.mkdir()
    if file_system == "tmpfs":
        run("mount", "-t", "tmpfs", "-o", f"size={VOLUME_SIZE}", "none", volume)
    else:
        programs.debian(MKFS_PACKAGES[file_system])
        image = volume.with_suffix(".image")
        run("truncate", "--size", VOLUME_SIZE, image)
        run(f"mkfs.{file_system}", image)
        run("mount", "-o", "loop", image, volume)
    sandbox.callback(run, "umount", volume)
    return volume


def start_on_volumes(sandbox, file_system, size):
    """Starts a cluster in which each member has a small volume. Does not wait for it."""
    cluster = Cluster(sandbox, size)
    sandbox.enter_context(private_mounts())
    for member in cluster.members:
        member.data_dir = mount_volume(sandbox, file_system, member.name) / "data"
    for member in cluster.members:
        member.start()
    return cluster


def incompressible_100_kb():
    return secrets.token_urlsafe(75_000)


def has_alarm(member):
    return "NOSPACE" in member.ctl("status", "--write-out=table")


def test_a_cluster_recovers_from_filling_its_volumes(sandbox, file_system, soon):
    """Three members are filled with puts, and are then read, restarted and emptied."""
    cluster = start_on_volumes(sandbox, file_system, 3)
    first = cluster.members[0]
    soon("a put succeeds", lambda: first.ctl("put", "first", "value"))

    value = incompressible_100_kb()
    with pytest.raises(CommandFailed, match="mvcc: database space exceeded"):
        for number in range(5000):
            first.ctl("put", f"key {number}", input=value)
    print(f"volumes of {VOLUME_SIZE} took {number} puts of 100 kB")
    assert cluster.running() == cluster.members
    assert first.ctl("get", "first", "--print-value-only") == "value"
    assert has_alarm(first)

    for member in cluster.members:
        member.stop()
        member.start()
        soon("a read succeeds", lambda: first.ctl("get", "first"))

    soon("the keys are deleted", lambda: first.ctl("del", "key 0", "key ~"))
    revision = json.loads(first.ctl("get", "first", "--write-out=json"))["header"]["revision"]
    soon("the history is compacted", lambda: first.ctl("compact", revision))
    soon("the alarm ends", lambda: not has_alarm(first))
    soon("a put succeeds again", lambda: first.ctl("put", "first", "again"))
    assert cluster.running() == cluster.members


def test_a_member_survives_another_program_filling_its_volume(sandbox, file_system, soon):
    """Without a free block, a member still restarts, and serves reads and deletes."""
    [member] = start_on_volumes(sandbox, file_system, 1).members
    soon("a put succeeds", lambda: member.ctl("put", "first", "value"))
    # The member preallocates its files in the background.
    time.sleep(2)
    fillers = {size: member.data_dir.with_name(f"filler-{size}") for size in ("64k", "4k")}
    for size, path in fillers.items():
        with pytest.raises(CommandFailed, match="No space left"):
            run("dd", "if=/dev/zero", f"of={path}", f"bs={size}", env={"LC_ALL": "C"})

    for _ in range(3):
        member.stop()
        member.start()
        soon("a read succeeds", lambda: member.ctl("get", "first"))
    # Deletes must succeed, because all writes to the log go into preallocated space.
    for number in range(300):
        member.ctl("del", f"key {number}")
    # They must also succeed once the log has outgrown its small initial segments.
    large_key = "k" + incompressible_100_kb()
    for _ in range(100):
        member.ctl("del", large_key)
    assert member.is_running()

    for path in fillers.values():
        path.unlink(missing_ok=True)
    soon("the alarm ends", lambda: not has_alarm(member))
    soon("a put succeeds again", lambda: member.ctl("put", "first", "again"))
