"""Scaling, and the loss of pods and volumes."""

import json
import time

import pytest

from tests.harness.processes import CommandFailed
from tests.kubernetes.kube import (
    holds,
    is_running,
    is_terminating,
    wait_for,
)
from tests.kubernetes.release import NAME

pytestmark = pytest.mark.root


def test_scaling_to_zero_keeps_the_members(db):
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
    wait_for("the survivor", lambda: 2 in db.pods_that(is_running))
    db.check_unavailable()


def test_no_second_cluster_forms_with_rendered_manifests(db):
    """With rendered manifests, an empty majority forms no new cluster."""
    db.apply()
    db.check()
    check_no_second_cluster(db)


def test_no_second_cluster_forms_after_a_rollback(db):
    """After a rollback to the first revision, an empty majority forms no new cluster."""
    db.deploy()
    db.upgrade()
    db.helm("rollback", "db", "1")
    check_no_second_cluster(db)


def test_no_second_cluster_forms_after_scaling_down(db):
    """After the loss of a majority, scaling down to an empty pod forms no new cluster."""
    db.deploy()
    db.lose_volumes(0, 1)
    db.check_unavailable()
    db.scale(1)
    db.check_unavailable(30)
    db.delete(0)
    db.check_unavailable(20)


def test_scaling_down_waits_for_the_remaining_pod(db):
    """The cluster is scaled down to the only pod that is down, which then returns."""
    db.deploy()
    with db.down(0):
        db.wait_for_writes()
        db.scale(1)
        holds("a surplus pod waits", lambda: db.pods_that(is_running), 20)
    db.check()


def test_scaling_restarts_no_pod(db):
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


def test_a_single_member_scales_up_and_down(db):
    """1, 3 and 1 members; the last step stops a majority at once."""
    db.deploy(replicas=1)
    with db.available():
        db.deploy(replicas=3)
        db.deploy(replicas=1)
    db.delete(0)
    db.check()


def test_hasty_scaling_converges(db):
    """The declared size changes again before the members have followed it."""
    db.deploy()
    for replicas in (5, 1, 4, 2, 5, 3):
        db.scale(replicas)
        time.sleep(7)
    db.check()


def test_a_minority_of_pods_waits(db):
    """A stopped cluster that is started with a minority waits, and returns with its old size."""
    db.deploy()
    db.scale(0)
    db.wait_for_no_pods()
    db.scale(1)
    db.check_unavailable(30)
    db.scale(3)
    db.check()


def test_rendered_manifests_install_scale_and_upgrade(db):
    """`helm template | kubectl apply` installs, scales down and upgrades, with all jobs."""
    db.apply(replicas=5, snapshots={"enabled": True})
    db.check()
    with db.available():
        db.apply(replicas=3, podAnnotations={"changed": "yes"})
        db.check()


def test_deleted_pods_return_as_the_same_members(db):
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


def test_a_pod_without_its_volume_joins_as_a_new_member(db):
    """The pod that has bootstrapped the cluster loses its volume, and joins as a new member."""
    db.deploy()
    members = db.member_ids()
    with db.available():
        db.lose_volumes(0)
        db.check()
    assert [name for name, _ in members.items() - db.member_ids().items()] == [f"{NAME}-0"]


def test_evictions_keep_a_quorum(db):
    """A pod can be evicted, but not while another is down; a deleted one then keeps running."""

    def evict(ordinal):
        pod = f"{NAME}-{ordinal}"
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        path = f"/api/v1/namespaces/{db.name}/pods/{pod}/eviction"
        db.kubectl("create", "--raw", path, "--filename=-", input=json.dumps(body))

    db.deploy()
    members = db.member_ids()
    with db.available():
        evict(0)
        db.check()
        with db.down(2):
            with pytest.raises(CommandFailed, match="disruption budget"):
                evict(1)
            db.kubectl("delete", "pod", f"{NAME}-1", "--wait=false")
            holds("pod 1 waits", lambda: 1 in db.pods_that(is_terminating), 40)
        db.check()
    assert db.member_ids() == members


def test_a_waiting_pod_stops_promptly(db):
    """A pod that waits to join exits at SIGTERM."""
    db.deploy(replicas=1)
    with db.down(0):
        db.upgrade("--no-hooks", replicas=2)
        wait_for("the new pod", lambda: 1 in db.pods_that(is_running))
        db.kubectl("delete", "pod", f"{NAME}-1", "--timeout=15s")
    db.check()


def test_members_restart_without_api_access(db):
    """Members restart and serve while they cannot read the StatefulSet."""
    db.deploy()
    db.upgrade(rbac={"create": False})
    db.delete(0, 1, 2)
    db.check()
