"""Scaling, and the loss of pods and volumes."""

import json
import time

from kube import holds, is_running, is_terminating, refused, wait
from release import NAME, scenario


@scenario
def scale_to_zero(db):
    """Scaling to zero and back keeps the members and their data."""
    db.deploy()
    members = db.member_ids()
    db.scale(0)
    db.wait_for_no_pods()
    db.scale(3)
    db.check()
    assert db.member_ids() == members


def check_no_second_cluster(db):
    with db.down(2):
        db.lose_volumes(0, 1)
        db.check_unavailable()
    # All pods respond now, but one of them has data.
    wait("the survivor", lambda: 2 in db.pods_that(is_running))
    db.check_unavailable()


@scenario
def second_cluster(db):
    """With rendered manifests, an empty majority forms no new cluster."""
    db.apply()
    db.check()
    check_no_second_cluster(db)


@scenario
def second_cluster_rollback(db):
    """After a rollback to the first revision, an empty majority forms no new cluster."""
    db.deploy()
    db.upgrade()
    db.helm("rollback", "db", "1")
    check_no_second_cluster(db)


@scenario
def second_cluster_scaled(db):
    """After the loss of a majority, scaling down to an empty pod forms no new cluster."""
    db.deploy()
    db.lose_volumes(0, 1)
    db.check_unavailable()
    db.scale(1)
    db.check_unavailable(30)
    db.delete(0)
    db.check_unavailable(20)


@scenario
def degraded_scaling(db):
    """The cluster is scaled down to the only pod that is down, which then returns."""
    db.deploy()
    with db.down(0):
        db.wait_for_writes()
        db.scale(1)
        holds("a surplus pod waits", lambda: db.pods_that(is_running), 20)
    db.check()


@scenario
def scaling(db):
    """3, 5, 3 and 5 members, by Helm and by kubectl, without restarting the first three."""
    db.deploy()
    first = db.incarnations()
    with db.available():
        db.deploy(replicas=5)
        db.deploy(replicas=3)
        # These pods find the volumes of removed members.
        db.scale(5)
        db.check()
    assert first.items() <= db.incarnations().items()


@scenario
def single_member(db):
    """1, 3 and 1 members; the last step stops a majority at once."""
    db.deploy(replicas=1)
    with db.available():
        db.deploy(replicas=3)
        db.deploy(replicas=1)
    db.delete(0)
    db.check()


@scenario
def hasty_scaling(db):
    """The declared size changes again before the members have followed it."""
    db.deploy()
    for replicas in (5, 1, 4, 2, 5, 3):
        db.scale(replicas)
        time.sleep(7)
    db.check()


@scenario
def too_few_pods(db):
    """A stopped cluster that is started with a minority waits, and returns with its old size."""
    db.deploy()
    db.scale(0)
    db.wait_for_no_pods()
    db.scale(1)
    db.check_unavailable(30)
    db.scale(3)
    db.check()


@scenario
def gitops(db):
    """`helm template | kubectl apply` installs, scales down and upgrades, with all jobs."""
    db.apply(replicas=5, snapshots={"enabled": True})
    db.check()
    with db.available():
        db.apply(replicas=3, podAnnotations={"changed": "yes"})
        db.check()


@scenario
def deleted_pods(db):
    """One pod is deleted, then all are, then all are killed."""
    db.deploy()
    members = db.member_ids()
    with db.available():
        db.delete(0)
        db.check()
    for kill in (False, True):
        db.delete(0, 1, 2, kill=kill)
        db.check()
    assert db.member_ids() == members


@scenario
def lost_volume(db):
    """The pod that has bootstrapped the cluster loses its volume, and joins as a new member."""
    db.deploy()
    members = db.member_ids()
    with db.available():
        db.lose_volumes(0)
        db.check()
    assert [name for name, _ in members.items() - db.member_ids().items()] == [f"{NAME}-0"]


@scenario
def eviction(db):
    """A pod can be evicted, but not while another is down; a deleted one then keeps running."""

    def evict(ordinal):
        pod = f"{NAME}-{ordinal}"
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        path = f"/api/v1/namespaces/{db.name}/pods/{pod}/eviction"
        db.kubectl("create", "--raw", path, "--filename=-", stdin=json.dumps(body))

    db.deploy()
    members = db.member_ids()
    with db.available():
        evict(0)
        db.check()
        with db.down(2):
            refused("disruption budget", lambda: evict(1))
            db.kubectl("delete", "pod", f"{NAME}-1", "--wait=false")
            holds("pod 1 waits", lambda: 1 in db.pods_that(is_terminating), 40)
        db.check()
    assert db.member_ids() == members


@scenario
def waiting_pod_stops(db):
    """A pod that waits to join exits at SIGTERM."""
    db.deploy(replicas=1)
    with db.down(0):
        db.upgrade("--no-hooks", replicas=2)
        wait("the new pod", lambda: 1 in db.pods_that(is_running))
        db.kubectl("delete", "pod", f"{NAME}-1", "--timeout=15s")
    db.check()


@scenario
def no_api_access(db):
    """Members restart and serve while they cannot read the StatefulSet."""
    db.deploy()
    db.upgrade(rbac={"create": False})
    db.delete(0, 1, 2)
    db.check()
