"""The backup, and the recoveries of docs/operate/kubernetes.md."""

import json

import pytest

from tests.harness import programs
from tests.harness.processes import output
from tests.kubernetes.credentials import Bucket
from tests.kubernetes.kube import (
    wait_for,
)
from tests.kubernetes.release import NAME

pytestmark = pytest.mark.root

# A recovery raises the revision to at least this value.
RECOVERED_REVISION = 10**12


def wait_for_upload(db):
    """Returns the newest write, once the backup has it."""
    write = db.writes()[-1]
    restore = ["backup", "restore", f"--to={write.revision}", "--prefix=/writes/"]
    wait_for("the upload", lambda: db.tenure(0, *restore))
    return write


def check_restored(db, revision):
    """Asserts that the cluster goes back to exactly `revision`, and keeps all writes after that."""
    wait_for("the restored cluster", lambda: db.writes()[-1].revision > RECOVERED_REVISION)
    db.discarded = {it.key for it in db.writes() if revision < it.revision < RECOVERED_REVISION}
    assert db.discarded
    db.check()


def check_acts_once(db):
    """Asserts that a recovery which stays in the values is not repeated."""
    db.lose_volumes(0)
    db.check()
    members = db.member_ids()
    db.delete(0, 1, 2)
    db.check()
    assert db.member_ids() == members


def snapshot_revision(file):
    status = output(programs.tenure(), "snapshot", "status", file, "--write-out=json")
    return json.loads(status)["revision"]


def test_a_lost_quorum_is_recovered_from_the_survivor(db):
    """Two volumes are lost, twice, and the cluster is recovered from the survivor."""
    db.deploy()
    for number, (first, second) in enumerate([(1, 2), (0, 1)], start=1):
        # The last writes are committed without `first`, so the survivor has all of them.
        with db.down(first):
            db.wait_for_writes()
            db.lose_volumes(second)
            db.kubectl("delete", "--wait=false", f"pvc/data-{NAME}-{first}")
        db.check_unavailable(10)
        db.deploy(recovery={"from": "survivors", "number": number})
    check_acts_once(db)


def test_a_running_cluster_restores_its_backup(db):
    """A running cluster goes back to a revision of its backup, whose store has a private CA."""
    db.deploy(backup=Bucket(db).values())
    revision = wait_for_upload(db).revision
    db.tenure(1, "backup", "verify")
    db.run_cron_job("verify")
    db.upgrade(recovery={"from": "backup", "number": 1, "backup": {"to": revision}})
    check_restored(db, revision)
    check_acts_once(db)


def test_an_installation_restores_a_backup(db):
    """After the loss of all volumes, an installation waits until it may restore the backup."""
    db.deploy(backup=Bucket(db).values())
    wait_for_upload(db)
    # Members upload their last writes when they stop.
    db.uninstall()
    db.kubectl("delete", "pvc", "--all")
    db.upgrade()
    wait_for("the refusal", lambda: "--bootstrap-despite-backup" in db.kubectl("logs", f"{NAME}-0"))
    db.deploy(recovery={"from": "backup", "number": 1})


def test_a_failed_recovery_can_be_corrected(db):
    """A cluster without a backup is installed from another's, at first without the store's CA."""
    backup = Bucket(db).values()
    db.deploy(replicas=1, backup=backup)
    wait_for_upload(db)
    db.uninstall()
    db.kubectl("delete", "pvc", "--all")
    recovery = {"from": "backup", "number": 1, "backup": {"url": Bucket.url}}
    db.upgrade(replicas=3, backup={"url": "", "caSecret": ""}, recovery=recovery)
    wait_for("the failure", lambda: "has failed" in db.kubectl("logs", f"{NAME}-0"))
    db.deploy(backup={"caSecret": backup["caSecret"]})


def test_a_failed_recovery_can_be_withdrawn(db):
    """A recovery from a missing snapshot is withdrawn, and has changed nothing."""
    db.deploy()
    members = db.member_ids()
    db.upgrade(recovery={"from": "snapshot", "number": 1, "snapshot": {"path": "/missing.db"}})
    wait_for("the reason in the log", lambda: "/missing.db" in db.kubectl("logs", f"{NAME}-0"))
    db.deploy(recovery={"from": ""})
    assert db.member_ids() == members


def test_an_installation_restores_a_snapshot(db):
    """After the loss of all members' volumes, an installation restores a scheduled snapshot."""
    # Only the case may replace the file.
    db.deploy(snapshots={"enabled": True, "schedules": {"hourly": "0 0 29 2 *"}})
    db.run_cron_job("hourly")
    revision = snapshot_revision(db.claim_path(f"{NAME}-snapshots") / "hourly.db")
    db.wait_for_writes()
    db.uninstall()
    db.kubectl("delete", "pvc", "--selector=app.kubernetes.io/component=member")
    snapshot = {"file": "hourly.db", "image": "localhost/busybox"}
    db.upgrade(recovery={"from": "snapshot", "number": 1, "snapshot": snapshot})
    check_restored(db, revision)


def test_a_running_cluster_restores_a_copied_snapshot(db):
    """A running cluster goes back to a snapshot from the operator's machine."""
    db.deploy()
    file = db.sandbox.path / "backup.db"
    db.ctl("snapshot", "save", file)
    pod = f"{NAME}-0"
    flags = ["--image=localhost/busybox", "--image-pull-policy=Never", "--profile=restricted"]
    db.kubectl("debug", pod, "--target=tenure", "--container=files", *flags, "--", "sleep", "3600")
    wait_for("the container", lambda: db.kubectl("exec", pod, "--container=files", "--", "ls"))
    db.kubectl("cp", "--container=files", file, f"{pod}:/proc/1/root/tmp/backup.db")
    db.upgrade(recovery={"from": "snapshot", "number": 1, "snapshot": {"path": "/tmp/backup.db"}})
    check_restored(db, snapshot_revision(file))


def test_the_backup_follows_new_credentials(db):
    """The backup continues without a restart when its credentials file changes."""
    bucket = Bucket(db)
    from_file = {
        "envSecret": db.secret("location", bucket.location),
        "credentialsSecret": bucket.credentials_secret(),
    }
    db.deploy(replicas=1, backup=bucket.values() | from_file)
    wait_for_upload(db)
    before = db.incarnations()
    bucket.change_password()
    bucket.credentials_secret()
    db.wait_for_writes()
    wait_for_upload(db)
    db.run_cron_job("verify")
    assert db.incarnations() == before


def test_a_snapshot_outlives_its_cluster(db):
    """After the loss of all volumes, the job keeps the last snapshot of the lost cluster."""
    db.upgrade(
        "--wait", replicas=1, snapshots={"enabled": True, "schedules": {"hourly": "0 0 29 2 *"}}
    )
    db.tenure(0, "put", "key", "precious")
    db.run_cron_job("hourly")
    db.run_cron_job("hourly")
    db.lose_volumes(0)
    db.wait_for_rollout()
    db.run_cron_job("hourly")
    files = db.claim_path(f"{NAME}-snapshots").glob("hourly.db.*")
    [kept] = [file for file in files if file.suffix != ".cluster"]
    assert b"precious" in kept.read_bytes()


def test_scaling_down_to_an_empty_pod_keeps_the_data(db):
    """The only pod that remains has lost its volume, and gets the data from those that leave."""
    db.deploy()
    path = db.claim_path(f"data-{NAME}-0")
    path.rename(f"{path}.lost")
    db.delete(0, kill=True)
    db.wait_for_writes()
    db.upgrade(replicas=1)
    db.lose_volumes(0)
    db.check()


def test_an_empty_pod_waits_for_the_survivors(db):
    """A stopped cluster is started with only one pod, whose volume is new. That pod waits."""
    db.deploy()
    db.uninstall()
    db.kubectl("delete", f"pvc/data-{NAME}-0")
    db.upgrade(replicas=1)
    wait_for("the reason in the log", lambda: "Scale up" in db.kubectl("logs", f"{NAME}-0"))
    db.deploy(replicas=3)
