"""Address families, names, and peer URLs that change or do not respond."""

import re
import shutil
import time

import pytest

from tests.harness.processes import CommandFailed, run
from tests.networks.network import HUB, Machine, wait_serving, within_a_minute

pytestmark = pytest.mark.root


def test_members_serve_with_only_ipv6(network):
    """Members listen at 0.0.0.0, and their names have only IPv6 addresses."""
    n1 = network.members[0]
    network.use_names(ipv6=True)
    n1.enable_sysctl("net.ipv6.bindv6only")
    network.start()
    n1.run("curl", "-fsS", "http://[::1]:2379/health")


def test_members_serve_without_ipv6(network):
    """Creating an IPv6 socket fails, as on a kernel with ipv6.disable=1."""
    for member in network.members:
        member.command = ["/usr/bin/python3", "tests/networks/without_ipv6.py", *member.command]
    network.start()


def test_a_member_moves_to_another_address(network):
    """A member is started at another address, and is itself sent the update of its URL."""
    n1, n2, n3 = network.start().members
    n4 = Machine(network, 4)
    n3.stop()
    n3.data_dir.rename(n4.data_dir)
    n3.peer_url = n4.peer_url
    n4.start_as(n3)
    wait_serving(n4)
    n4.ctl("member", "update", n4.member_id(), f"--peer-urls={n4.peer_url}")
    n4.stop()
    n2.stop()
    n4.start_as(n3)
    wait_serving(n4, n1)


@pytest.mark.parametrize("hosts", ["addresses", "names"])
def test_members_change_to_https(network, hosts):
    """The members change to https one at a time, each before its URL is updated."""
    members = network.members
    if hosts == "names":
        # A name does not show that a process is the member, so each member needs a claim.
        network.use_names(ipv4=True)
    addresses = [f"IP:{member.ipv4}" for member in members]
    network.use_shared_certificate(addresses + [f"DNS:{member.host_name}" for member in members])
    network.start()
    for member in members:
        member.stop()
        member.use_https()
        member.start()
        wait_serving(member)
        member.ctl("member", "update", member.member_id(), f"--peer-urls={member.peer_url}")
        wait_serving(*members)


def test_a_silent_address_is_skipped(network):
    """The preferred address of each name drops all packets."""
    network.use_names(ipv4=True, ipv6=True)
    for member in network.members:
        member.filter("input", "meta nfproto ipv6 meta l4proto tcp drop")
    network.start()
    network.ctl("get", "key", endpoints=f"{network.members[0].host_name}:2379")


def test_a_silent_peer_url_is_skipped(network):
    """Each member's second peer URL drops all packets. All connections are reset three times."""
    network.use_proxy("tcp")
    n1 = network.start().members[0]
    silent = Machine(network, 4)
    silent.filter("input", "meta l4proto tcp drop")
    for member in network.members:
        urls = f"{member.peer_url},http://{silent.ipv4}:{2380 + member.number}"
        n1.retry_ctl("member", "update", member.member_id(), f"--peer-urls={urls}")
    for member in network.members:
        time.sleep(6)
        network.use_proxy("tcp")
        time.sleep(1)
        member.ctl("put", "key", "value", "--command-timeout=2500ms")


def test_a_silent_name_server_is_skipped(tenure_network):
    """The first name server drops all queries, also those for the check of a peer's certificate."""
    network = tenure_network
    network.use_names(ipv4=True)
    network.use_shared_certificate([f"DNS:{member.host_name}" for member in network.members])
    for member in network.members:
        member.use_https()
    silent = Machine(network, 4)
    silent.filter("input", "udp dport 53 drop")
    network.use_name_servers(silent.ipv4, HUB)
    n1, _, n3 = network.start().members
    network.ctl("get", "key", endpoints=f"{n1.host_name}:2379")

    n1.retry_ctl("member", "remove", n3.member_id())
    n3.process.wait(180)
    shutil.rmtree(n3.data_dir)
    n1.retry_ctl("member", "add", n3.name, f"--peer-urls={n3.peer_url}")
    n3.start("--initial-cluster-state=existing")
    wait_serving(n3)


def test_members_dial_from_their_advertised_address(network):
    """Members advertise a secondary address, and their firewalls admit no other."""
    for member in network.members:
        secondary = f"10.9.0.{10 + member.number}"
        member.ip(f"address add {secondary}/24 dev eth0")
        member.filter("input", "ip saddr != 10.9.0.11-10.9.0.13 tcp dport 2380 drop")
        member.peer_url = f"http://{secondary}:2380"
    network.flags.append("--feature-gates=SetMemberLocalAddr=true")
    network.start()
    if network.system == "tenure":
        misplaced = Machine(network, 4).start_as(network.members[2])
        message = "SetMemberLocalAddr.*does not have the address 10.9.0.13"
        within_a_minute("n4 names the missing address", lambda: re.search(message, misplaced.log()))


def test_a_cloned_machine_forms_no_second_majority(tenure_network):
    """A clone has the data and the flags of n3. A partition leaves each of them with one peer."""
    n1, n2, n3 = tenure_network.start().members
    clone = Machine(tenure_network, 4)
    n1.take_leadership()
    n3.stop()
    run("cp", "--archive", n3.data_dir, clone.data_dir)
    for machine in (n2, clone):
        machine.filter("input", f"ip saddr {{ {n1.ipv4}, {n3.ipv4} }} drop")
    clone.enable_sysctl("net.ipv4.ip_nonlocal_bind")
    n3.start()
    clone.start_as(n3)
    wait_serving(n1, n3)
    clone.wait_for_log("waits until all other voters accept it")
    with pytest.raises(CommandFailed):
        n2.ctl("put", "key", "split")

    for machine in (n2, clone):
        machine.clear_firewall()
    clone.wait_for_log("rolled back to an older copy")
    wait_serving(n1, n2, n3)
