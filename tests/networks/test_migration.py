"""Rolling migrations from etcd through firewalls and proxies."""

import pytest

from tests.networks.network import Network, wait_serving

pytestmark = pytest.mark.root


@pytest.fixture
def network(sandbox):
    """A network whose machines run etcd at first."""
    return Network(sandbox, "etcd")


def migrate(member):
    member.stop()
    member.use_system("tenure")
    member.start()


def migrate_last_to_first(network):
    for member in reversed(network.members):
        migrate(member)
        wait_serving(*network.members)


def test_a_member_that_cannot_be_dialed_migrates(network):
    """The first member to migrate accepts no connections from its peers."""
    network.members[2].filter("input", "tcp dport 2380 drop")
    network.start()
    migrate_last_to_first(network)


def test_a_member_that_cannot_dial_migrates(network):
    """The first member to migrate cannot dial etcd's leader."""
    n1, _, n3 = network.members
    n3.filter("output", f"ip daddr {n1.ipv4} tcp dport 2380 reject with tcp reset")
    network.start()
    n1.take_leadership()
    migrate_last_to_first(network)


def test_no_member_switches_protocols_behind_an_http_proxy(network):
    """Only etcd's protocol passes the proxy, and the last etcd can be started again."""
    network.use_proxy("http")
    n1, n2, n3 = network.start().members
    n1.take_leadership()
    for member in (n3, n2):
        migrate(member)
        wait_serving(member)
    n1.stop()
    assert "switched to Tenure's protocol" not in network.logs()
    n1.start()
    wait_serving(n1, n2, n3)
    n3.wait_for_log("only etcd's protocol works")

    network.use_proxy("tcp")
    migrate(n1)
    wait_serving(n1, n2, n3)
