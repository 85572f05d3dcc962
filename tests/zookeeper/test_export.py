"""`tenure zk export`: ZooKeeper takes the tree and the sessions back."""

import shutil
import socket
import subprocess
import time

import pytest

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import CommandFailed, output
from tests.harness.waiting import eventually
from tests.harness.zookeeper import Ensemble, four_letter_word
from tests.zookeeper import wire
from tests.zookeeper.sites.draw import POM
from tests.zookeeper.test_import import Writes, assert_tree
from tests.zookeeper.test_migration import Site, resume
from tests.zookeeper.tools import kazoo_client, read_tree, zk

ROOT = "--user=root:secret"


def export(member, *flags):
    directory = member.cluster.sandbox.path / "exported"
    command = ["zk", "export", f"--endpoints={member.url}", f"--output={directory}"]
    return output(programs.tenure(), *command, *flags, stderr=subprocess.STDOUT)


def start_on_export(zookeeper):
    for server in zookeeper.members:
        shutil.rmtree(server.data_dir / "version-2", ignore_errors=True)
        shutil.copytree(zookeeper.sandbox.path / "exported", server.data_dir, dirs_exist_ok=True)
    zookeeper.start()


def next_number(session):
    request = (wire.CREATE, "/ttl/n", b"", wire.OPEN, wire.SEQUENTIAL)
    return int(session.call(*request)[0][-10:])


def is_closed(address):
    host, port = address.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) != 0


def test_there_and_back_with_all_znodes_and_sessions(sandbox):
    site = Site(sandbox)
    first, _, third = site.cluster.members
    for words in ["user add root:secret", "user grant-role root root", "auth enable"]:
        first.ctl(*words.split())
    address = first.zookeeper_address
    writes, old = Writes(1), wire.Session(address)
    old.call(wire.AUTH, 0, "digest", "u:p")
    old.create("/i")
    old.create("/old", mode=wire.EPHEMERAL)
    old.exchange(*writes.batch(1000))
    retry = {"max_tries": -1, "backoff": 1}
    with kazoo_client(site.zookeeper.connect_string, timeout=40, connection_retry=retry) as client:
        states = []
        client.add_listener(states.append)
        client.create("/kazoo", ephemeral=True)
        print(site.run("--cutover-command", f"kill -9 {site.zookeeper.pids.replace(',', ' ')}"))
        old = resume(address, old)
        new = wire.Session(address)
        new.call(wire.AUTH, 0, "digest", "u:p")
        new.create("/new", mode=wire.EPHEMERAL)
        new.exchange(*writes.batch(1000))
        new.create("/ttl")
        new.call(wire.CREATE_TTL, "/ttl/a", b"", wire.OPEN, wire.WITH_TTL, wire.Long(3_600_000))
        number = next_number(new)

        for flags, message in [([], "user name is empty"), ([ROOT], "--extended-types")]:
            with pytest.raises(CommandFailed, match=f"(?s){message}.*changed nothing"):
                export(first, *flags)
        assert "only for a test" in export(first, ROOT, "--extended-types", "--dry-run")
        assert not (sandbox.path / "exported/version-2").exists()
        expected = read_tree(address)
        seen_zxid = new.exchange((wire.EXISTS, "/", False))[0].zxid
        # This member learns of the hand-back only when it returns.
        third.kill()
        print(export(first, ROOT, "--extended-types"))
        third.start().wait_for_log("handed back to ZooKeeper")
        for member in site.cluster.members:
            eventually("its port closes", lambda it=member: is_closed(it.zookeeper_address))
        start_on_export(site.zookeeper)

        assert "tenure" not in four_letter_word(address, "srvr")
        for server in site.servers:
            assert_tree(server, expected)
            assert ":0:1:" not in zk(server.zookeeper_address, "get", "/zookeeper/config")
        assert resume(address, old).id == old.id
        resumed = resume(address, new, last_zxid=seen_zxid)
        assert resumed.id == new.id
        assert next_number(resumed) == number + 1
        assert resumed.exchange((wire.EXISTS, "/", False))[0].zxid > seen_zxid
        eventually("kazoo reconnects", lambda: client.connected)
        assert client.retry(client.exists, "/kazoo").ephemeralOwner == client.client_id[0]
        assert "LOST" not in states
        resumed.call(wire.CLOSE)
        assert client.retry(client.sync, "/") and client.exists("/new") is None
    first.ctl(ROOT, "put", "etcd's clients", "are still served")

    site.cluster.kill()
    site.prepare_cluster(prefix="again")
    site.run("--cutover-command", f"kill -9 {site.zookeeper.pids.replace(',', ' ')}")
    assert "old" in zk(address, "ls", "/")


def test_sessions_with_random_passwords_need_a_flag(sandbox):
    cluster = Cluster(sandbox, 1, zookeeper=True).start()
    [member] = cluster.members
    with pytest.raises(CommandFailed, match="no znodes"):
        export(member)
    owner = wire.Session(member.zookeeper_address, 4000)
    owner.create("/lock", mode=wire.EPHEMERAL)
    with pytest.raises(CommandFailed, match="--expire-sessions"):
        export(member)
    first = export(member, "--expire-sessions")
    with pytest.raises(CommandFailed, match="move it away"):
        export(member)
    # The frozen tree does not change, although the session's timeout passes.
    shutil.rmtree(sandbox.path / "exported")
    time.sleep(6)
    assert export(member) == first

    # Without its port, the member would correct /zookeeper/config again and again.
    member.stop()
    member.zookeeper_address = cluster.zookeeper = None
    cluster.start()
    time.sleep(2)
    assert member.metrics()["etcd_server_proposals_committed_total"] < 50

    zookeeper = Ensemble(sandbox, 1)
    start_on_export(zookeeper)
    assert wire.Session(zookeeper.connect_string, resumes=owner).id == 0
    eventually("the lock is free", lambda: "lock" not in zk(zookeeper.connect_string, "ls", "/"))


@pytest.mark.parametrize("version", ["3.8.4", "3.9.3"])
def test_older_releases_start_on_an_export(sandbox, version):
    site = Site(sandbox, 1)
    address = site.zookeeper.connect_string
    session = wire.Session(address, 40_000)
    session.call(wire.AUTH, 0, "digest", "u:p")
    session.create("/i")
    session.create("/owned", mode=wire.EPHEMERAL)
    site.run("--cutover-command", f"kill -9 {site.zookeeper.pids}")
    session = resume(address, session)
    session.call(wire.AUTH, 0, "digest", "u:p")
    session.exchange(*Writes(1).batch(1000))
    expected = read_tree(address)
    seen_zxid = session.exchange((wire.EXISTS, "/", False))[0].zxid
    site.cluster.members[0].flags.append("--zookeeper-expose-znodes")
    site.cluster.kill()
    site.cluster.start()
    export(site.cluster.members[0], "--extended-types")

    command = site.zookeeper.command
    command[command.index("-cp") + 1] = programs.class_path(version, POM)
    start_on_export(site.zookeeper)
    assert version in four_letter_word(address, "srvr")
    assert_tree(site.servers[0], expected)
    resumed = resume(address, session, last_zxid=seen_zxid)
    assert resumed.id == session.id
    resumed.call(wire.CLOSE)
    assert "owned" not in zk(address, "ls", "/")
    assert "digest mismatch" not in site.servers[0].process.log().lower()
