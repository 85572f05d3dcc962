"""Real programs keep working, without a restart, across two restores of one moment."""

import functools
import json
import re
import sys
import time

import pytest

from tests.backup.backup import Backup
from tests.backup.stores import Directory
from tests.harness import programs
from tests.harness.apiserver import ApiServer
from tests.harness.patroni import Patroni
from tests.harness.waiting import eventually
from tests.zookeeper.tools import zk


@pytest.fixture
def backup(sandbox):
    return Backup(sandbox, Directory(sandbox))


@pytest.fixture
def cluster(backup):
    """Three members after an election, so that a restore to a lower term would be noticed."""
    cluster = backup.cluster(3, interval="500ms").start()
    cluster.leader().kill()
    cluster.leader()
    cluster.kill()
    return cluster.start()


def current_point(backup):
    """Returns a point that has all writes so far, in the short form TIMELINE@INDEX."""
    # The leader uploads its log twice a second.
    time.sleep(2)
    return backup.latest_point().partition("-")[0]


def restore(backup, cluster, point):
    backup.restore(cluster, point)
    cluster.start()


def wait_for_config_maps(apiserver, *names):
    # With resourceVersion=0, kube-apiserver serves the list from its watch cache.
    eventually(
        f"kube-apiserver lists exactly {names}",
        lambda: apiserver.config_maps(resourceVersion=0) == apiserver.config_maps() == list(names),
    )


def test_kube_apiserver_forgets_what_was_lost(sandbox, backup, cluster):
    """The watch cache has the restored objects and new ones, but not the lost ones."""
    apiserver = ApiServer(sandbox, cluster.endpoints)
    apiserver.create_config_map("kept")
    point = current_point(backup)
    for lost, new in [("lost1", "new1"), ("lost2", "new2")]:
        apiserver.create_config_map(lost)
        restore(backup, cluster, point)
        wait_for_config_maps(apiserver, "kept")
        eventually("kube-apiserver writes", functools.partial(apiserver.create_config_map, new))
        wait_for_config_maps(apiserver, "kept", new)


def test_patroni_keeps_its_primary(sandbox, backup, cluster):
    """Patroni keeps its lock, with a lease that can be renewed, and never demotes PostgreSQL."""
    store = {"etcd3": {"hosts": cluster.addresses}}
    patroni = Patroni(sandbox, "pg", store, ttl=60, retry_timeout=25)

    def wait_for_rounds(count):
        target = patroni.rounds_as_leader() + count
        eventually("Patroni keeps its lock", lambda: patroni.rounds_as_leader() >= target)

    def renew_lease():
        locks = json.loads(cluster.ctl("get", "/service/test/leader", "-w", "json")).get("kvs")
        return locks and cluster.ctl("lease", "keep-alive", "--once", f"{locks[0]['lease']:x}")

    eventually("Patroni has a primary", lambda: patroni.has_role("primary"))
    wait_for_rounds(1)
    point = current_point(backup)
    for _ in range(2):
        cluster.ctl("put", "lost", "value")
        restore(backup, cluster, point)
        wait_for_rounds(4)
        eventually("the lock's lease can be renewed", renew_lease)
    assert "demot" not in patroni.process.log().lower()


@pytest.mark.parametrize("client", ["curator", "kazoo"])
def test_a_zookeeper_client_regains_its_lock(sandbox, backup, cluster, client):
    """The client acquires its lock again, and its cache has the restored data."""
    zk(cluster.connect_string, "create", "/config", "kept")
    if client == "curator":
        command = ["java", "-cp", programs.class_path("zookeeper"), "tests/backup/Follower.java"]
    else:
        command = [sys.executable, "tests/backup/follower.py"]
    follower = sandbox.start(client, *command, cluster.connect_string)

    def wait_until_it_sees(data):
        eventually(
            f"{client} holds its lock, and sees {data}",
            lambda: re.findall("^sees (.*)", follower.log(), re.MULTILINE)[-1:] == [data],
        )

    wait_until_it_sees("kept")
    point = current_point(backup)
    for lost in ("lost1", "lost2"):
        zk(cluster.connect_string, "set", "/config", lost)
        wait_until_it_sees(lost)
        restore(backup, cluster, point)
        wait_until_it_sees("kept")
