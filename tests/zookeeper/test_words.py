"""The parts of the four-letter words' responses that monitoring tools parse."""

import functools

import pytest

from tests.harness.cluster import Cluster
from tests.harness.waiting import eventually
from tests.harness.zookeeper import four_letter_word, zookeeper_servers
from tests.zookeeper import wire
from tests.zookeeper.tools import assert_matches, mntr

WHITELIST = "--zookeeper-4lw-whitelist=cons, dump,mntr,wchs"


def start_servers(sandbox, system):
    flags = [WHITELIST] if system == "tenure" else []
    servers = zookeeper_servers(sandbox, system, 3, *flags).start()
    eventually(
        "the leader has both followers",
        lambda: mntr(servers.leader()).get("zk_synced_followers") == "2",
    )
    return servers


def open_session(server):
    """Returns a session with one ephemeral znode and two watches."""
    session = wire.Session(server.zookeeper_address, 30_000)
    session.create("/held", mode=wire.EPHEMERAL)
    session.call(wire.EXISTS, "/zookeeper", True)
    session.call(wire.GET_DATA, "/held", True)
    return session


def test_mntr_describes_the_ensemble(sandbox, zookeeper_system):
    """`mntr` reports roles, elections and descriptors, and the leader reports its followers."""
    servers = start_servers(sandbox, zookeeper_system)
    leader = servers.leader()
    for server in servers.members:
        values = mntr(server)
        role, state = ("leader", "leading") if server is leader else ("follower", "following")
        assert f"Mode: {role}\n" in four_letter_word(server.zookeeper_address, "srvr")
        assert values["zk_server_state"] == role
        assert values["zk_peer_state"] == f"{state} - broadcast"
        assert values["zk_quorum_size"] == "3"
        assert int(values["zk_looking_count"]) > 0
        assert int(values["zk_cnt_election_time"]) > 0
        assert ("zk_leader_uptime" in values) == (server is leader)
        descriptors = int(values["zk_open_file_descriptor_count"])
        assert 0 < descriptors < int(values["zk_max_file_descriptor_count"])

    values = mntr(leader)
    assert 0 < int(values["zk_leader_uptime"]) < 600_000
    assert values["zk_learners"] == values["zk_synced_followers"] == "2"
    assert values["zk_pending_syncs"] == "0"
    assert ("tenure" in values["zk_version"]) == (zookeeper_system == "tenure")
    # ZooKeeper dropped `zk_followers` in 3.6; Tenure reports it.
    assert values.get("zk_followers") == ("2" if zookeeper_system == "tenure" else None)


def test_words_describe_a_session(sandbox, zookeeper_system):
    """`wchs`, `dump`, `cons` and `mntr` have ZooKeeper's form at every server."""
    for server in start_servers(sandbox, zookeeper_system).members:
        word = functools.partial(four_letter_word, server.zookeeper_address)
        session = open_session(server)
        name = hex(session.id)
        _, port = session.socket.getsockname()
        assert_matches(word("wchs"), r"\A1 connections watching 2 paths\nTotal watches:2$")
        assert_matches(
            word("dump"),
            rf"^Sessions with Ephemerals \(\d\):\n(.*\n)*{name}:\n\t/held$",
            rf"\ASessionTracker dump:\n(.*\n)*\s*{name}\b(.*\n)*ephemeral nodes dump:$",
        )
        assert_matches(
            word("cons"),
            rf"^ /127.0.0.1:{port}\[1\]\(queued=0,recved=\d,sent=\d,sid={name},lop=GETD,"
            r"est=\d{13},to=30000,lcxid=0x3,lzxid=0x[0-9a-f]+,"
            r"lresp=\d+,llat=\d+,minlat=\d+,avglat=\d+,maxlat=\d+\)$",
        )
        values = mntr(server)
        # The last response had a header, empty data and a Stat.
        assert values["zk_last_client_response_size"] == "88"
        for key in ("cnt_readlatency", "cnt_updatelatency", "cnt_fsynctime", "response_bytes"):
            assert int(values[f"zk_{key}"]) > 0
        session.call(wire.CLOSE)


def test_mntr_invents_no_key(sandbox):
    """ZooKeeper has all of Tenure's keys, except for two from its releases before 3.6."""

    def keys(system):
        servers = start_servers(sandbox, system)
        for server in servers.members:
            open_session(server).call(wire.CLOSE)
        return {key for server in servers.members for key in mntr(server)}

    assert keys("tenure") - keys("zookeeper") == {"zk_followers", "zk_fsync_threshold_exceed_count"}


@pytest.mark.parametrize(
    ("flags", "words"),
    [([], ["cons", "dump", "wchs"]), ([WHITELIST], ["ruok"])],
    ids=["default", "explicit"],
)
def test_words_outside_the_whitelist_are_refused(sandbox, flags, words):
    """The words that reveal sessions are off by default, and a whitelist replaces the default."""
    cluster = Cluster(sandbox, 1, *flags, zookeeper=True).start()
    for word in words:
        response = four_letter_word(cluster.connect_string, word)
        assert response == f"{word} is not executed because it is not in the whitelist.\n"
