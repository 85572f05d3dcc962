"""Read-only mode: a server without a quorum, with ZooKeeper as the control."""

import pytest
from kazoo.exceptions import NotReadOnlyCallError

from tests.harness.cluster import Cluster
from tests.harness.processes import output
from tests.harness.waiting import eventually
from tests.harness.zookeeper import Ensemble, four_letter_word
from tests.zookeeper import wire
from tests.zookeeper.tools import kazoo_client, zk, zkcli_command


@pytest.fixture
def servers(sandbox, zookeeper_system):
    """Three servers in read-only mode, with the znode /a."""
    if zookeeper_system == "tenure":
        servers = Cluster(sandbox, 3, "--zookeeper-read-only-mode", zookeeper=True)
    else:
        config = {"localSessionsEnabled": "true", "localSessionsUpgradingEnabled": "true"}
        servers = Ensemble(sandbox, 3, "-Dreadonlymode.enabled=true", config=config)
    zk(servers.start().members[0].zookeeper_address, "create", "/a", "data")
    return servers


def lose_quorum(servers):
    """Kills all servers but the first, and returns its address once it is read-only."""
    for server in servers.members[1:]:
        server.kill()
    address = servers.members[0].zookeeper_address
    eventually("the server is read-only", lambda: four_letter_word(address, "isro") == "ro")
    return address


def test_only_sessions_without_ephemerals_that_ask_for_it_can_read(servers):
    first = servers.members[0].zookeeper_address
    owner = wire.Session(first, read_only=True)
    assert not owner.is_read_only
    owner.create("/owned", mode=wire.EPHEMERAL)
    address = lose_quorum(servers)
    assert "Mode: read-only\n" in four_letter_word(address, "srvr")

    for options in [
        {},
        {"read_only": True, "resumes": owner},
        {"read_only": True, "last_zxid": 1 << 40},
    ]:
        with pytest.raises(ConnectionError):
            wire.Session(address, **options)

    session = wire.Session(address, read_only=True)
    assert session.is_read_only
    assert session.call(wire.GET_DATA, "/a", True)[0] == b"data"
    for request in [
        (wire.SET_DATA, "/a", b"", -1),
        (wire.DELETE, "/a", -1),
        (wire.SYNC, "/a"),
        wire.multi(wire.MULTI, [(wire.CHECK, "/a", -1)]),
    ]:
        assert session.error_of(*request) == wire.NOT_READ_ONLY
    session.call(wire.EXISTS, "/owned", False)
    session.call(wire.CLOSE)

    # A restart without a quorum leads to read-only mode too.
    servers.members[0].kill()
    servers.members[0].start()
    session = eventually("the server serves", lambda: wire.Session(address, read_only=True))
    assert session.call(wire.GET_DATA, "/a", False)[0] == b"data"


def test_stock_clients_read_and_are_handed_back(servers):
    address = lose_quorum(servers)
    # With `-waitforconnection`, zkCli does not accept a read-only session.
    command = [it for it in zkcli_command(address) if it != "-waitforconnection"]
    assert "data" in output(*command, "-r", input="get /a\n", timeout=180).splitlines()
    with kazoo_client(address, read_only=True) as client:
        assert client.client_state == "CONNECTED_RO"
        assert client.get("/a")[0] == b"data"
        with pytest.raises(NotReadOnlyCallError):
            client.set("/a", b"new")
        servers.start()
        eventually("the client has a quorum again", lambda: client.client_state == "CONNECTED")
        client.set("/a", b"new")


def test_a_connected_client_goes_on_reading(servers):
    retry = {"max_tries": -1, "backoff": 1}
    address = servers.members[0].zookeeper_address
    with kazoo_client(address, read_only=True, connection_retry=retry) as client:
        assert client.client_state == "CONNECTED"
        lose_quorum(servers)
        eventually("the client is read-only", lambda: client.client_state == "CONNECTED_RO")
        assert client.get("/a")[0] == b"data"
