"""Installations, upgrades, rollbacks and uninstallations that succeed or fail."""

import pytest

from tests.harness.processes import CommandFailed
from tests.kubernetes.kube import (
    holds,
    is_terminating,
    restarts,
    wait_for,
)
from tests.kubernetes.release import STATEFULSET

pytestmark = pytest.mark.root


def test_a_rolling_upgrade_keeps_the_members(db):
    """An upgrade and its rollback restart all pods, and keep the members."""
    db.deploy()
    members = db.member_ids()
    before = db.incarnations()
    with db.available():
        db.deploy(extraArgs=["--auto-compaction-retention=2h"])
        assert not before.items() & db.incarnations().items()
        db.helm("rollback", "db")
        db.check()
    assert db.member_ids() == members


def test_an_upgrade_repairs_a_failed_installation(db):
    """An upgrade repairs an installation with a wrong image."""
    with pytest.raises(CommandFailed, match="not ready"):
        db.upgrade("--wait", "--timeout=15s", image={"tag": "wrong"})
    db.deploy(image={"tag": "latest"})


def test_helm_waits_until_the_cluster_serves(db):
    """`helm install --wait` returns only when the cluster serves."""
    db.upgrade("--wait")
    db.tenure(0, "put", "key", "value", "--command-timeout=3s")


def test_a_rollback_repairs_a_crash_of_all_pods(db):
    """All pods restart with a mistyped flag. A rollback and their deletion repair that."""
    db.deploy()
    db.upgrade(extraArgs=["--mistyped"])
    wait_for("a crash", lambda: db.pods_that(restarts))
    db.delete(0, 1, kill=True)
    wait_for("all pods to crash", lambda: db.pods_that(restarts) == {0, 1, 2})
    db.helm("rollback", "db")
    db.delete(0, 1)
    db.check()


def test_a_rejected_upgrade_removes_no_member(db):
    """An upgrade that Kubernetes rejects removes no member; then the size is changed properly."""
    db.deploy(replicas=5)
    members = db.member_ids()
    with db.available():
        with pytest.raises(CommandFailed, match="Forbidden"):
            db.upgrade(replicas=3, persistence={"size": "16Gi"})
        holds("the members stay", lambda: db.member_ids() == members, 15)
        db.helm("rollback", "db", "1")
        db.check()
        db.kubectl("delete", STATEFULSET, "--cascade=orphan")
        holds("the members stay", lambda: db.member_ids() == members, 15)
        db.deploy(replicas=5)
    assert db.member_ids() == members


def test_a_crashing_upgrade_is_rolled_back(db):
    """An upgrade with a mistyped flag and more replicas is rolled back."""
    db.deploy()
    with db.available():
        for replicas in (3, 5):
            db.upgrade(replicas=replicas, extraArgs=["--mistyped"])
            wait_for("a crash", lambda: db.pods_that(restarts))
            db.helm("rollback", "db", "1")
            db.check()


def test_an_upgrade_waits_for_a_pod_that_is_down(db):
    """With one pod down, an upgrade with a mistyped flag waits, and can be rolled back."""
    db.deploy()
    with db.available():
        with db.down(0):
            db.upgrade(extraArgs=["--mistyped"])
            wait_for("the rolling update", lambda: 2 in db.pods_that(is_terminating))
            holds("pod 2 waits", lambda: 2 in db.pods_that(is_terminating), 45)
            db.helm("rollback", "db")
        db.check()


def test_a_reinstallation_keeps_the_members(db):
    """A new installation continues with the volumes of an uninstalled one."""
    db.deploy()
    members = db.member_ids()
    db.uninstall()
    db.deploy()
    assert db.member_ids() == members


def test_uninstalling_needs_no_quorum(db):
    """Uninstalling with one pod down, and deleting the namespace, do not wait for a quorum."""
    db.deploy()
    with db.down(1):
        db.uninstall()
    db.deploy()
    db.kubectl("delete", "namespace", db.name, "--wait=false")
    db.wait_for_no_pods()
