"""The rehearsal of `tenure zk migrate`: the members serve a copy while ZooKeeper still runs."""

import signal
import socket

import pytest

from tests.harness.processes import CommandFailed
from tests.harness.waiting import eventually
from tests.harness.zookeeper import four_letter_word
from tests.zookeeper import wire
from tests.zookeeper.test_export import is_closed
from tests.zookeeper.test_import import assert_tree
from tests.zookeeper.test_migration import PORT_OFFSET, Site
from tests.zookeeper.test_migration_proofs import endpoint
from tests.zookeeper.tools import DIGEST_ID, kazoo_client, read_tree, zk


def moved(address):
    host, port = endpoint(address)
    return f"{host}:{port + PORT_OFFSET}"


def test_clients_try_a_copy_that_is_thrown_away(sandbox):
    site = Site(sandbox)
    address = site.servers[0].zookeeper_address
    trials = [moved(server.zookeeper_address) for server in site.servers]
    zk(address, "create", "/a", "real")
    zk(address, "create", "/secret", f"--acl=digest:{DIGEST_ID}:cdrwa")
    assert all(is_closed(it) for it in trials)

    rehearsal = sandbox.start("rehearsal", *site.command("--rehearse"))
    rehearsal.wait_for_log("try your clients there")
    with kazoo_client(trials[1]) as client:
        assert client.get("/a")[0] == b"real"
        client.set("/a", b"trial")
        with client.Lock("/lock"):
            assert zk(trials[2], "ls", "/lock")
    with pytest.raises(CommandFailed, match="NoAuth"):
        zk(trials[0], "get", "/secret")
    zk(trials[0], "set-acl", "/", "world:anyone:r")
    assert zk(address, "get", "/a") == "real"
    staying = wire.Session(trials[0])
    rehearsal.send_signal(signal.SIGINT)
    assert "thrown away" in rehearsal.finish()
    with pytest.raises(ConnectionError):
        staying.call(wire.EXISTS, "/a", False)
    eventually("the ports close", lambda: all(is_closed(it) for it in trials))

    # A rehearsal whose command is killed ends with its session.
    rehearsal = sandbox.start("killed", *site.command("--rehearse"))
    rehearsal.wait_for_log("try your clients there")
    zk(trials[0], "create", "/stray")
    stop = f"kill -9 {site.zookeeper.pids.replace(',', ' ')}"
    with pytest.raises(CommandFailed, match="is rehearsing"):
        site.run("--cutover-command", stop)
    assert "can be started again" in zk(site.import_address, "abort")
    rehearsal.kill()
    eventually("the ports close", lambda: all(is_closed(it) for it in trials))
    expected = read_tree(address)
    site.run("--cutover-command", stop)
    assert_tree(site.servers[0], expected)


@pytest.mark.parametrize("fault", ["member is down", "port is taken", "another address"])
def test_a_member_that_would_not_serve_is_found_before_the_stop(sandbox, fault):
    site = Site(sandbox)
    address = site.servers[2].zookeeper_address
    zk(address, "create", "/a")
    member = site.cluster.members[2]
    if fault == "port is taken":
        sandbox.enter_context(socket.create_server(endpoint(moved(address))))
    else:
        member.kill()
    if fault == "another address":
        member.zookeeper_address = sandbox.address()
        site.cluster.start()
    stop = f"kill -9 {site.zookeeper.pids.replace(',', ' ')}"
    with pytest.raises(CommandFailed, match=f"nothing has been changed.*{moved(address)}"):
        site.run("--cutover-command", stop)
    assert "tenure" not in four_letter_word(address, "srvr")


def test_a_rehearsal_that_was_not_asked_for_reveals_nothing(sandbox):
    site = Site(sandbox)
    address = site.servers[0].zookeeper_address
    zk(address, "create", "/a", "real")
    # The rehearsal stays open while it waits for this member.
    site.cluster.members[2].kill()
    sandbox.start("migrate", *site.command("--dry-run"))
    session = eventually("the port opens", lambda: wire.Session(moved(address)))
    assert session.error_of(wire.GET_DATA, "/a", False) != 0
    assert four_letter_word(moved(address), "srvr") == ""


def test_a_port_that_is_open_from_the_start_never_serves_the_copy(sandbox):
    site = Site(sandbox)
    zk(site.servers[0].zookeeper_address, "create", "/a", "real")
    member = site.cluster.members[2]
    member.kill()
    member.flags = [it for it in member.flags if "import-url" not in it]
    member.zookeeper_address = sandbox.address()
    site.cluster.start()
    # The rehearsal stays open while it waits for this member's other port.
    sandbox.start("migrate", *site.command("--dry-run"))
    eventually("the port opens", lambda: wire.Session(moved(site.servers[0].zookeeper_address)))
    with pytest.raises(ConnectionError):
        wire.Session(member.zookeeper_address).call(wire.GET_DATA, "/a", False)
