"""NAT, firewalls, proxies and traffic shapers between the members."""

import re
import time

import pytest

from tests.harness import programs
from tests.harness.processes import run
from tests.networks.network import HUB, Machine, Network, wait_serving, within_a_minute

pytestmark = pytest.mark.root

NAT_RULES = """
add table ip nat
add chain ip nat leaving { type nat hook postrouting priority 100; }
add rule ip nat leaving oif eth0 masquerade
add chain ip nat arriving { type nat hook prerouting priority -100; }
add rule ip nat arriving iif eth0 tcp dport 2379 dnat to 192.168.9.3
"""


def test_a_member_behind_nat_leads_and_rejoins(network):
    """n3 advertises a private address, behind a gateway that forwards only its client port."""
    n1, n2, n3 = network.members
    gateway = Machine(network, 4)
    n3.ip("link delete eth0")
    gateway.ip(
        "link add inside up type veth peer name eth0 netns n3",
        "address add 192.168.9.1/24 dev inside",
        f"address add {n3.ipv4}/24 dev eth0",
    )
    gateway.enable_sysctl("net.ipv4.ip_forward")
    gateway.run("nft", NAT_RULES)
    n3.ip("link set eth0 up", "address add 192.168.9.3/24 dev eth0")
    n3.ip("route add default via 192.168.9.1")
    n3.peer_url = "http://192.168.9.3:2380"

    network.start()
    n3.take_leadership()
    wait_serving(n1, n2)
    n2.stop()
    n3.stop()
    n3.start()
    wait_serving(n3, n1)


def test_a_member_that_cannot_dial_leads(network):
    """A firewall drops the connections that n3 opens to its peers."""
    n1, n2, n3 = network.members
    n3.filter("output", "tcp dport 2380 drop")
    network.start()
    n3.take_leadership()
    n2.stop()
    wait_serving(n1, n3)


def test_a_snapshot_passes_a_firewall(tenure_network):
    """A snapshot reaches a member that cannot be dialed. In etcd it does not."""
    n1, _, n3 = tenure_network.members
    n3.filter("input", "tcp dport 2380 drop")
    tenure_network.flags += ["--snapshot-count=10", "--snapshot-catchup-entries=2"]
    tenure_network.start()
    n3.stop()
    wait_serving(n1)
    for number in range(40):
        n1.ctl("put", f"key{number}", "value")
        time.sleep(0.2)
    n3.start()
    wait_serving(n3)
    assert re.search("installed.*snapshot", n3.log(), re.IGNORECASE)


def test_an_idle_timeout_causes_no_election(network):
    """HAProxy closes a connection on which either side is silent for 4 s."""
    network.use_proxy("tcp", timeout="4s")
    network.start("--election-timeout=3000")
    term = network.term()
    for member in network.members:
        time.sleep(6)
        member.ctl("put", "key", "value")
    assert network.term() == term


def test_clients_avoid_a_learner_that_is_catching_up(sandbox, system):
    """Clients have the endpoint of a new learner, which needs a minute to receive the state."""
    etcd = programs.etcd()
    network = Network(sandbox, system).start()
    n1 = network.members[0]
    for number in range(4):
        n1.put_megabyte(f"large{number}")
    learner = Machine(network, 4)
    shaper = "tbf rate 400kbit burst 16k latency 100ms".split()
    run("tc", "qdisc", "add", "dev", learner.bridge_port, "root", *shaper)
    n1.retry_ctl("member", "add", learner.name, "--learner", f"--peer-urls={learner.peer_url}")
    network.members.append(learner)
    learner.start("--initial-cluster-state=existing")
    if system == "tenure":
        within_a_minute("the learner responds", lambda: learner.get("/version").status_code)

    # etcd's proxy is a long-lived Go client.
    proxy, both = f"{HUB}:2379", f"{learner.address},{n1.address}"
    flags = [f"--data-dir={sandbox.path}/proxy", f"--listen-addr={proxy}", f"--endpoints={both}"]
    sandbox.start("proxy", etcd, "grpc-proxy", "start", *flags)
    time.sleep(3)
    within_a_minute("the proxy writes", lambda: network.ctl("put", "key", "value", endpoints=proxy))
    within_a_minute("the proxy reads", lambda: network.ctl("get", "key", endpoints=proxy))
    for _ in range(8):
        network.ctl("put", "key", "value", endpoints=proxy)
    network.ctl("put", "key", "value", endpoints=both)

    run("tc", "qdisc", "delete", "dev", learner.bridge_port, "root")
    if system == "tenure":
        wait_serving(learner)
