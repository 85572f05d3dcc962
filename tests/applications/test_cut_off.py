"""kube-apiserver and Patroni leave a member that has lost its peers."""

import time

import pytest

from tests.applications.workloads import names_until, patroni, start_apiserver, watch_config_maps
from tests.clients.firewall import Firewall
from tests.harness.apiserver import install_apiserver
from tests.harness.cluster import Cluster
from tests.harness.patroni import install_patroni

pytestmark = pytest.mark.root


def test_kubernetes_leaves_a_member_without_peers(sandbox):
    """From 10 s after each member is cut off, writes take less than 3 s and reach a watch."""
    install_apiserver()
    firewall = Firewall(sandbox)
    cluster = firewall.start(Cluster(sandbox))
    api = start_apiserver(sandbox, cluster.endpoints)
    for member in cluster.members:
        firewall.cut_off(member)
        time.sleep(10)
        names = [f"without-{member.name}-{number}" for number in range(30)]
        with watch_config_maps(api) as watch:
            for name in names:
                response = api.create_config_map(name)
                assert response.status_code == 201
                assert response.elapsed.total_seconds() < 3
                time.sleep(0.2)
            assert set(names) <= set(names_until(watch, names[-1]))
    firewall.heal()


def test_patroni_leaves_a_member_without_peers(sandbox):
    """The primary keeps its lock while each member in turn is cut off for the lease's TTL."""
    install_patroni()
    firewall = Firewall(sandbox)
    # Patroni uses the JSON gateway, whose calls are not refused by default.
    cluster = firewall.start(Cluster(sandbox, 3, "--drain-without-leader=all"))

    def cut_off_each():
        for member in cluster.members:
            firewall.cut_off(member)
            time.sleep(20)

    patroni(cluster, cut_off_each)
    firewall.heal()
