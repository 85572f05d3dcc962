"""Members that have lost their direct link communicate through another member."""

import time

import pytest

from tests.networks.network import Machine, wait_serving, within_a_minute

pytestmark = pytest.mark.root


def wait_for_direct_links(*members):
    within_a_minute("nothing is relayed", lambda: not any(it.relayed_peers() for it in members))


def check_relaying_and_repair(n1, n2, n3):
    """Asserts that n3 serves through n2, and goes on serving while its link to n1 returns."""
    n3.ctl("put", "key", "value", "--command-timeout=5s")
    # These are more than a tunnel's window.
    for _ in range(3):
        n3.put_megabyte("large")
    assert [member.relayed_peers() for member in (n1, n2, n3)] == [1, 0, 1]

    def is_direct_after_a_put():
        n3.ctl("put", "key", "value")
        return n1.relayed_peers() == n3.relayed_peers() == 0

    n1.clear_firewall()
    n3.clear_firewall()
    within_a_minute("the direct link is used", is_direct_after_a_put, interval=0.1, retry_on=())


@pytest.mark.parametrize("transport", ["plain", "tls"])
def test_a_cut_link_is_relayed(tenure_network, transport):
    """A follower loses its link to the leader, and serves again within 5 s, without an election."""
    if transport == "tls":
        # No certificate is valid for the address of the relay, except its own.
        tenure_network.use_own_certificates()
    n1, n2, n3 = tenure_network.start().members
    n1.take_leadership()
    term = tenure_network.term()

    wait_for_direct_links(n3)
    n3.filter("input", f"ip saddr {n1.ipv4} drop")
    check_relaying_and_repair(n1, n2, n3)

    n3.filter("input", f"ip saddr {n1.ipv4} meta l4proto tcp reject with tcp reset")
    n1.filter("input", f"ip saddr {n3.ipv4} meta l4proto tcp reject with tcp reset")
    check_relaying_and_repair(n1, n2, n3)

    assert tenure_network.term() == term
    assert "relaying through another member" in n3.log()
    assert "the direct link to a peer works again" in n3.log()


def test_certificates_are_checked_through_a_relay(tenure_network):
    """n3 accepts only the certificate of n2, and a relay does not change that."""
    n1, n2, n3 = tenure_network.members
    tenure_network.use_own_certificates()
    n3.filter("input", f"ip saddr {n1.ipv4} drop")
    n1.start()
    n2.start()
    n3.start("--peer-cert-allowed-cn=n2")
    wait_serving(n2)
    n3.wait_for_log("rejected a relayed connection")
    assert n1.relayed_peers() == 0


def test_one_connected_member_keeps_the_cluster_available(tenure_network):
    """The leader is isolated, and three members reach only the fifth, whose log is behind."""
    tenure_network.members += [Machine(tenure_network, number) for number in (4, 5)]
    n1, n2, n3, n4, n5 = tenure_network.members
    for group in ((n1, n2, n3), (n4, n5)):
        for member in group:
            member.start()
        wait_serving(*group)
    n1.take_leadership()
    n5.filter("input", f"ip saddr {n1.ipv4} drop")
    n1.ctl("put", "key", "value")
    for member in (n2, n3, n4):
        member.filter("input", f"ip saddr {n1.ipv4}-{n4.ipv4} drop")
    n2.ctl("get", "key", "--command-timeout=5s")
    for member in (n2, n3, n4, n5):
        member.ctl("put", "key", "value", "--command-timeout=2s")


def test_nothing_is_relayed_for_a_dead_member(tenure_network):
    """A member is killed. After its restart, its machine falls silent."""
    n1, n2, n3 = tenure_network.members

    def silence():
        n3.filter("input", "drop")
        n3.filter("output", "drop")

    for fault in (n3.kill, silence):
        tenure_network.start()
        wait_for_direct_links(n1, n2)
        offsets = {member: len(member.log()) for member in (n1, n2)}
        fault()
        time.sleep(8)
        wait_serving(n1, n2)
        for member, offset in offsets.items():
            assert "relay" not in member.log()[offset:]
