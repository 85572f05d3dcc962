"""`tenure zk convert-config` on generated sites, with ZooKeeper itself as the judge.

| variable | meaning | default |
|---|---|---|
| `SITES` | the number of sites | 30 |
| `FIRST_SITE` | the seed of the first site | 0 |
| `SITE_STORES` | the formats of the key stores; `pem` needs no second build | `pem,jks,p12` |

The servers listen at the wildcard address only if the tests run in an empty network namespace.
"""

import os
import re

import pytest

from tests.harness.processes import CommandFailed
from tests.harness.waiting import eventually
from tests.harness.zookeeper import four_letter_word
from tests.zookeeper.sites import observe
from tests.zookeeper.sites.draw import Site
from tests.zookeeper.sites.pki import Pki
from tests.zookeeper.stores import convert

FIRST = int(os.environ.get("FIRST_SITE", "0"))
SEEDS = range(FIRST, FIRST + int(os.environ.get("SITES", "30")))
STORES = os.environ.get("SITE_STORES", "pem,jks,p12").split(",")
JAVA = ["java", "-Xmx200m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
MAIN = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
# The distance between the ports of two members on one host.
PORT_STEP = 10


@pytest.fixture(scope="module")
def pki(tmp_path_factory):
    return Pki(tmp_path_factory.mktemp("pki"))


def wait_until_serving(servers):
    def serves(server):
        server.process.check_running()
        return "Mode: " in four_letter_word(server.zookeeper_address, "srvr")

    for server in servers:
        eventually(f"{server.name} serves", lambda server=server: serves(server), seconds=90)
        if server.secure_address:
            port = int(server.secure_address.split(":")[1])
            eventually(
                "TLS", lambda it=server, port=port: port in observe.listeners(it.process.pid)
            )


def convert_all(sandbox, site, servers):
    """Returns the first of each kind of port, and the members' commands."""
    ports = {name: sandbox.port(PORT_STEP + 1) for name in ("peer", "etcd", "import")}
    options = [*site.options(), *(f"--{name}-port={port}" for name, port in ports.items())]
    commands = []
    for server in servers:
        report, command = convert(server, *options, reads_key_stores=site.store_kind != "pem")
        print(report)
        # Without an import, the member opens ZooKeeper's ports at once.
        path = command[-1]
        path.write_text(re.sub("(?m)^listen-zookeeper-import-url.*", "", path.read_text()))
        commands.append(command)
    return ports, commands


@pytest.mark.parametrize("seed", SEEDS)
def test_the_member_is_equivalent(sandbox, pki, seed):
    site = Site(seed, STORES)
    servers = site.write(sandbox, pki)
    first = servers[0]
    print(site.version, *site.options(), (first.data_dir / "zoo.cfg").read_text(), sep="\n")
    for server in servers:
        command = [*JAVA, "-cp", site.class_path(), *site.options(), MAIN]
        server.process = sandbox.start(server.name, *command, server.data_dir / "zoo.cfg")
    wait_until_serving(servers)
    if site.loss:
        with pytest.raises(CommandFailed, match=f"\n  {site.loss}: "):
            convert_all(sandbox, site, servers)
        assert not list(sandbox.path.glob("*-tenure"))
        return
    ports, commands = convert_all(sandbox, site, servers)
    expected = observe.clients(site, first, pki)
    addresses = observe.listeners(first.process.pid)
    has_peer_tls = "sslQuorum" in site.config
    admitted = observe.peers(first.election_port, pki) if has_peer_tls else set()
    print("ZooKeeper:", expected, addresses, sorted(admitted))
    for server in servers:
        server.kill()

    for server, command in zip(servers, commands, strict=True):
        server.process = sandbox.start(f"tenure{server.id}", *command)
    for server in servers:
        server.process.wait_for_log("ready to serve", seconds=60)
    wait_until_serving(servers)
    assert observe.clients(site, first, pki) == expected

    # The peer port takes the place of the ports for the quorum and for elections.
    line = re.search(r"server\.1=[^:]+:(\d+)", (first.data_dir / "zoo.cfg").read_text())
    addresses.pop(int(line[1]) if line else None, None)
    addresses[ports["peer"]] = addresses.pop(first.election_port, "127.0.0.1")
    addresses[ports["etcd"]] = "127.0.0.1"
    assert observe.listeners(first.process.pid) == addresses

    if has_peer_tls:
        found = observe.peers(ports["peer"], pki, b"GET /version HTTP/1.0\r\n\r\n")
        assert found <= admitted
        # A member keeps out the clients of a shared CA, and has the clients' versions of TLS.
        is_stricter = (
            site.shares_ca or expected.get("secure 1.2", expected.get("unified 1.2")) == "refused"
        )
        assert is_stricter or found == admitted


def test_nine_in_ten_sites_convert():
    assert sum(Site(seed, STORES).loss is None for seed in range(200)) >= 180
