"""Links with a delay, a low bandwidth or an MTU black hole.

Each case prints its figures, which `-rP` shows. Those of etcd are for comparison, and are not
judged. The variable CONGESTION_CONTROL selects another TCP algorithm than cubic.
"""

import time
from datetime import datetime

import pytest

from tests.harness.processes import CommandFailed
from tests.networks.network import wait_serving
from tests.networks.routed import RoutedNetwork

pytestmark = pytest.mark.root


@pytest.mark.parametrize("gap_seconds", [1.5, 0], ids=["in-turn", "at-once"])
def test_a_black_hole_causes_a_short_outage(sandbox, system, gap_seconds):
    """Both links of the leader begin to drop packets above 1,400 bytes."""
    network = RoutedNetwork(sandbox, system)
    leader, first, second = network.elect()
    with network.measuring([first, second], "-bytes=3000") as figures:
        time.sleep(3)
        network.both_ways(leader, first, mtu=1400)
        time.sleep(gap_seconds)
        network.both_ways(leader, second, mtu=1400)
    if system == "tenure":
        assert figures.puts_outage_ms < 10_000
        assert figures.reads_outage_ms < 10_000
        assert figures.lost_keys == 0


def test_relaying_does_not_overload_a_busy_link(sandbox, system):
    """Puts fill two thirds of each link, and one of the leader's links is cut."""
    network = RoutedNetwork(sandbox, system, kbit_per_s=1000)
    leader, first, second = network.elect()
    with network.measuring([leader, second]) as figures:
        time.sleep(3)
        network.both_ways(leader, first, mtu=0)
    if system == "tenure":
        assert figures.puts_percent == figures.reads_percent == 100
        assert figures.lost_sessions == 0
        assert leader.relayed_peers() == 1


def check_leadership_returned(network, leader, figures):
    """Asserts that leadership has stayed, or has moved once and returned within 10 s."""
    assert figures.terms <= 2
    assert leader.metrics()["etcd_server_is_leader"]
    assert network.leader() is leader
    # After the return, the members with thin uplinks still have to forward their backlog.
    assert figures.puts_outage_ms < 15_000
    assert figures.lost_keys == 0
    if figures.terms:
        lines = [line for line in network.logs().splitlines() if "became leader" in line]
        *_, moved, returned = sorted(datetime.fromisoformat(line.split()[0]) for line in lines)
        seconds = (returned - moved).total_seconds()
        print(f"leadership returned after {seconds:.1f} s")
        assert seconds < 10


def test_neighbours_with_thin_uplinks_do_not_keep_leadership(sandbox, system):
    """The followers are near each other, but their uplinks cannot carry the puts."""
    network = RoutedNetwork(sandbox, system)
    leader, first, second = network.elect()
    network.both_ways(first, second, delay_ms=1, kbit_per_s=400)
    for follower in (first, second):
        network.one_way(leader, follower, delay_ms=80)
        network.one_way(follower, leader, delay_ms=80, kbit_per_s=400)
    figures = network.measure(network.members)
    if system == "tenure":
        check_leadership_returned(network, leader, figures)


def test_a_preferred_member_with_thin_uplinks_does_not_keep_leadership(sandbox):
    """A follower whose uplinks cannot carry the puts gets a priority."""
    network = RoutedNetwork(sandbox, "tenure")
    leader, preferred, other = network.elect()
    for peer in (leader, other):
        network.one_way(preferred, peer, kbit_per_s=400)
    leader.ctl("member", "set-priority", preferred.member_id(), 10)
    check_leadership_returned(network, leader, network.measure(network.members))


@pytest.mark.parametrize("receiver", ["leader", "follower"])
def test_a_large_put_does_not_block_reads_or_leases(sandbox, system, receiver):
    """One put occupies each link on its way for 8 s."""
    network = RoutedNetwork(sandbox, system, kbit_per_s=1000)
    leader, *followers = network.elect()
    sizes = ["-bytes=10", "-large=1000000"]
    if receiver == "leader":
        figures = network.measure([leader, *followers], *sizes, "-for=20s")
    else:
        figures = network.measure([*followers, leader], *sizes)
    if system == "tenure":
        assert figures.reads_percent == 100
        assert figures.lost_keys == 0
        assert figures.terms == 0


def test_too_many_puts_do_not_block_reads_or_sessions(sandbox, system):
    """Puts arrive twice as fast as the links carry them."""
    network = RoutedNetwork(sandbox, system, kbit_per_s=1000)
    client_flags = ["-bytes=50000"]
    if system == "tenure":
        network.flags.append("--listen-zookeeper-urls=tcp://0.0.0.0:2181")
        client_flags.append("-zookeeper")
    network.elect()
    figures = network.measure(network.members, *client_flags)
    if system == "tenure":
        assert figures.reads_percent == 100
        assert figures.lost_sessions == figures.lost_keys == 0
        assert figures.zookeeper_disconnections == 0


def test_a_starved_follower_refuses_requests(sandbox):
    """One follower gets heartbeats, but no entries. From a lag of 7 s, it refuses requests."""
    network = RoutedNetwork(sandbox, "tenure")
    leader, starved, other = network.elect()
    for peer in (leader, other):
        network.one_way(peer, starved, mtu=1400)
    figures = network.measure([leader, other], "-bytes=3000", "-for=9s")
    assert figures.puts_percent == figures.reads_percent == 100
    assert figures.terms == 0
    with pytest.raises(CommandFailed, match="no leader"):
        starved.ctl("put", "key", "value")

    for peer in (leader, other):
        network.one_way(peer, starved)
    wait_serving(starved)


def test_a_member_that_restarts_without_peers_attracts_no_requests(sandbox, system):
    """The clients have all endpoints, and their requests require a leader."""
    network = RoutedNetwork(sandbox, system)
    _, *followers = network.elect()
    restarted = max(followers, key=lambda member: member.number)
    restarted.kill()
    restarted.filter("input", "tcp dport 2380 drop")
    restarted.filter("output", "tcp dport 2380 drop")
    restarted.start()
    endpoints = ",".join(member.address for member in network.members)
    figures = network.measure([], "-bytes=10", "-for=15s", "-require-leader", *[endpoints] * 3)
    assert figures.puts_percent == figures.reads_percent == 100


def test_a_restarted_member_attracts_no_requests(sandbox, system):
    """A follower needs 16 s to catch up, and the clients have all endpoints."""
    network = RoutedNetwork(sandbox, system)
    leader, *followers = network.elect()
    # The first member has to report the term.
    restarted = max(followers, key=lambda member: member.number)
    restarted.kill()
    for _ in range(15):
        leader.put_megabyte("large")
    network.one_way(leader, restarted, kbit_per_s=8000)
    restarted.start()
    endpoints = ",".join(member.address for member in network.members)
    figures = network.measure([], "-bytes=10", "-for=20s", *[endpoints] * 6)
    if system == "tenure":
        assert figures.puts_percent == figures.reads_percent == 100
        assert figures.lost_sessions == 0
