"""How three servers that cannot commit treat clients with short session timeouts."""

import select
import signal
import time

import pytest

from tests.harness.processes import run
from tests.harness.zookeeper import zookeeper_servers
from tests.zookeeper import wire
from tests.zookeeper.tools import kazoo_client

TIMEOUT_SECONDS = 5


def has_response(session):
    readable, _, _ = select.select([session.socket], [], [], 0)
    return bool(readable and session.input.peek(1))


def test_sessions_survive_stalled_disks(sandbox, zookeeper_system, monkeypatch):
    """Clients stay connected, and can read, while all disks stall for longer than a session."""
    library = sandbox.path / "stall.so"
    stall = sandbox.path / "stall"
    run("cc", "-shared", "-fPIC", "-o", library, "tests/zookeeper/stall.c")
    servers = zookeeper_servers(sandbox, zookeeper_system)
    monkeypatch.setenv("LD_PRELOAD", str(library))
    monkeypatch.setenv("STALL_FILE", str(stall))
    addresses = servers.start().connect_string.split(",")

    clients = [sandbox.enter_context(kazoo_client(it, timeout=TIMEOUT_SECONDS)) for it in addresses]
    state_changes = []
    for number, client in enumerate(clients):
        client.create(f"/held{number}", ephemeral=True)
        client.add_listener(state_changes.append)
    writer = wire.Session(addresses[0])

    stall.touch()
    try:
        writer.send((wire.SET_DATA, "/held0", b"", -1))
        time.sleep(9)
        assert not has_response(writer), "the disks have not stalled"
        assert not state_changes
        for client in clients:
            assert client.exists_async("/zookeeper").get(timeout=TIMEOUT_SECONDS)
    finally:
        stall.unlink()
    for number, client in enumerate(clients):
        assert client.exists(f"/held{number}").ephemeralOwner == client.client_id[0]
    assert not state_changes


def test_a_server_without_a_quorum_closes_a_handshake(ensemble, zookeeper_system):
    """A follower closes a new connection within the session timeout, so the client moves on."""
    leader = ensemble.leader()
    follower, other = [server for server in ensemble.members if server is not leader]

    def assert_closes_handshake():
        with pytest.raises(ConnectionError):
            wire.Session(follower.zookeeper_address, TIMEOUT_SECONDS * 1000, wait_s=TIMEOUT_SECONDS)
        follower.process.check_running()

    # While its peers are only frozen, the follower has not yet noticed the loss.
    leader.process.send_signal(signal.SIGSTOP)
    other.process.send_signal(signal.SIGSTOP)
    # ZooKeeper waits for a frozen leader until syncLimit.
    if zookeeper_system == "tenure":
        assert_closes_handshake()
    leader.kill()
    other.kill()
    assert_closes_handshake()
