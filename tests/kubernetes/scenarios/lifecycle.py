"""Installations, upgrades, rollbacks and uninstallations that succeed or fail."""

from kube import holds, is_terminating, refused, restarts, wait
from release import STATEFULSET, scenario


@scenario
def rolling_upgrade(db):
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


@scenario
def failed_install(db):
    """An upgrade repairs an installation with a wrong image."""
    refused("not ready", lambda: db.upgrade("--wait", "--timeout=15s", image={"tag": "wrong"}))
    db.deploy(image={"tag": "latest"})


@scenario
def wait_until_serving(db):
    """`helm install --wait` returns only when the cluster serves."""
    db.upgrade("--wait")
    db.tenure(0, "put", "key", "value", "--command-timeout=3s")


@scenario
def all_pods_crash(db):
    """All pods restart with a mistyped flag. A rollback and their deletion repair that."""
    db.deploy()
    db.upgrade(extraArgs=["--mistyped"])
    wait("a crash", lambda: db.pods_that(restarts))
    db.delete(0, 1, kill=True)
    wait("all pods to crash", lambda: db.pods_that(restarts) == {0, 1, 2})
    db.helm("rollback", "db")
    db.delete(0, 1)
    db.check()


@scenario
def rejected_upgrade(db):
    """An upgrade that Kubernetes rejects removes no member; then the size is changed properly."""
    db.deploy(replicas=5)
    members = db.member_ids()
    with db.available():
        refused("Forbidden", lambda: db.upgrade(replicas=3, persistence={"size": "16Gi"}))
        holds("the members stay", lambda: db.member_ids() == members, 15)
        db.helm("rollback", "db", "1")
        db.check()
        db.kubectl("delete", STATEFULSET, "--cascade=orphan")
        holds("the members stay", lambda: db.member_ids() == members, 15)
        db.deploy(replicas=5)
    assert db.member_ids() == members


@scenario
def crashing_upgrade(db):
    """An upgrade with a mistyped flag and more replicas is rolled back."""
    db.deploy()
    with db.available():
        for replicas in (3, 5):
            db.upgrade(replicas=replicas, extraArgs=["--mistyped"])
            wait("a crash", lambda: db.pods_that(restarts))
            db.helm("rollback", "db", "1")
            db.check()


@scenario
def degraded_upgrade(db):
    """With one pod down, an upgrade with a mistyped flag waits, and can be rolled back."""
    db.deploy()
    with db.available():
        with db.down(0):
            db.upgrade(extraArgs=["--mistyped"])
            wait("the rolling update", lambda: 2 in db.pods_that(is_terminating))
            holds("pod 2 waits", lambda: 2 in db.pods_that(is_terminating), 45)
            db.helm("rollback", "db")
        db.check()


@scenario
def reinstall(db):
    """A new installation continues with the volumes of an uninstalled one."""
    db.deploy()
    members = db.member_ids()
    db.uninstall()
    db.deploy()
    assert db.member_ids() == members


@scenario
def degraded_uninstall(db):
    """Uninstalling with one pod down, and deleting the namespace, do not wait for a quorum."""
    db.deploy()
    with db.down(1):
        db.uninstall()
    db.deploy()
    db.kubectl("delete", "namespace", db.name, "--wait=false")
    db.wait_for_no_pods()
