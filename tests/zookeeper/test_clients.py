"""ZooKeeper's client libraries and zkCli on three servers, mostly while the leader is killed."""

import signal
import subprocess
import sys
import time

import pytest

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import run
from tests.harness.waiting import eventually
from tests.harness.zookeeper import Ensemble, four_letter_word, zookeeper_servers
from tests.zookeeper.tools import assert_matches, mntr, zk, zkcli_command

# By default, ZooKeeper looks for empty containers and expired TTLs only once a minute.
FREQUENT_CLEANUP = "-Dznode.container.checkIntervalMs=1000"


@pytest.fixture
def ensemble(sandbox, zookeeper_system):
    options = [FREQUENT_CLEANUP] if zookeeper_system == "zookeeper" else []
    return zookeeper_servers(sandbox, zookeeper_system, 3, *options).start()


def kazoo():
    return [sys.executable, "-m", "tests.zookeeper.recipes"]


def curator():
    return ["java", "-cp", programs.class_path("zookeeper"), "tests/zookeeper/Recipes.java"]


def run_client(command, ensemble, address=None):
    """Runs a program that checks its own results, and kills the leader halfway."""
    leader = ensemble.leader().process
    servers = address or ensemble.connect_string
    ensemble.sandbox.start("client", *command, servers, leader.pid).finish(180)
    assert leader.wait(10) == -signal.SIGKILL


def test_kazoo(ensemble):
    """kazoo's lock, election, barrier, semaphore, counter, queue, party, watches and ACLs work."""
    run_client(kazoo(), ensemble)


def test_curator(ensemble):
    """Curator's locks, latch, barrier, counter, TTL node and cache work."""
    run_client(curator(), ensemble)


def test_go(ensemble):
    """go-zookeeper's lock, watch and credentials survive the leader."""
    run_client([programs.go("tests", "./zookeeper/go", "client")], ensemble)


def test_c(sandbox, ensemble):
    """The C client's session and watch survive the leader."""
    programs.debian("libzookeeper-mt-dev")
    client = sandbox.path / "client"
    run("cc", "-o", client, "tests/zookeeper/client.c", "-lzookeeper_mt")
    run_client([client], ensemble)


@pytest.mark.parametrize(
    "profile", ["curator-4.3.0", "curator-5.2.0", pytest.param("zookeeper", id="curator-5.9.0")]
)
def test_curator_keeps_its_chroot(sandbox, ensemble, profile):
    """Curator still uses its chroot after a session has expired."""
    command = ["java", "-cp", programs.class_path(profile), "tests/zookeeper/Chroot.java"]
    sandbox.start("client", *command, ensemble.connect_string, "/app").finish(180)


def test_zkcli(sandbox, ensemble):
    """zkCli's session and persistent watch survive the leader, and its commands work."""
    servers = ensemble.connect_string
    shell = sandbox.start("zkcli", *zkcli_command(servers), stdin=subprocess.PIPE, text=True)

    def enter(*commands):
        print(*commands, sep="\n", file=shell.popen.stdin, flush=True)

    enter("create /z a", "addWatch /z", "create -s -e /z/n- b", "create -c /z/box")
    shell.wait_for_log("Created /z/box")
    eventually("another client sees the container", lambda: zk(servers, "stat", "/z/box"))
    ensemble.leader().kill()
    eventually("a write succeeds", lambda: zk(servers, "set", "/z", "new") is not None)
    # The client waits up to two seconds before it reconnects.
    time.sleep(6)
    enter("get -s /z", "ls -R /z", "getAllChildrenNumber /z", "whoami", "config")
    enter("listquota /z", "deleteall /z", "ls /", "quit")
    assert_matches(
        shell.finish(180),
        "^new$",
        "numChildren = 2",
        "^/z/n-0000000000$",
        "^2$",
        "ip: 127.0.0.1",
        r"^server\.\d+=",
        "does not exist",
        "type:NodeDeleted path:/z",
        r"^\[zookeeper\]$",
    )


def start_with_observer(sandbox, system):
    """Starts three voters and, as the last member, a read replica or an observer."""
    if system == "tenure":
        cluster = Cluster(sandbox, 3, zookeeper=True).start()
        cluster.add("read-replica")
        return cluster
    ensemble = Ensemble(sandbox, 4, FREQUENT_CLEANUP)
    ensemble.members[-1].peer_address += ":observer"
    ensemble.members[-1].config["peerType"] = "observer"
    return ensemble.start()


@pytest.mark.parametrize("client", [kazoo, curator])
def test_recipes_at_an_observer(sandbox, zookeeper_system, client):
    """A read replica appears as an observer, and serves a client that knows no other server."""
    servers = start_with_observer(sandbox, zookeeper_system)
    observer = servers.members[-1]
    address = observer.zookeeper_address
    eventually("srvr says observer", lambda: "Mode: observer" in four_letter_word(address, "srvr"))
    assert mntr(observer)["zk_server_state"] == "observer"
    eventually(
        "the configuration has one observer",
        lambda: zk(address, "get", "/zookeeper/config").count(":observer") == 1,
    )
    eventually(
        "the leader counts one observer",
        lambda: mntr(servers.leader()).get("zk_synced_observers") == "1",
    )
    run_client(client(), servers, address)
