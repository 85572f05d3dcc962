"""`tenure zk migrate`: a running ensemble is replaced, and its clients keep their sessions."""

import hashlib
import itertools
import re
import shutil
import signal
import subprocess
import time
import types

import pytest

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import CommandFailed, output
from tests.harness.sandbox import repeating
from tests.harness.waiting import eventually
from tests.harness.zookeeper import Ensemble, four_letter_word
from tests.zookeeper import wire
from tests.zookeeper.test_import import Writes, assert_tree
from tests.zookeeper.tools import kazoo_client, read_tree, zk

# The default would lead into the ports that the kernel gives to outgoing connections.
PORT_OFFSET = -10_000


class Site:
    """A running ensemble, and a cluster that waits to serve at its addresses."""

    def __init__(self, sandbox, size=3, *jvm_options, flags=()):
        self.sandbox = sandbox
        options = ["-Dzookeeper.forceSync=no", "-Dznode.container.checkIntervalMs=999999999"]
        self.zookeeper = Ensemble(sandbox, size, *options, *jvm_options).start()
        self.servers = self.zookeeper.members
        self.prepare_cluster(*flags)

    def prepare_cluster(self, *flags, **options):
        sandbox = self.sandbox
        self.cluster = Cluster(sandbox, len(self.servers), *flags, zookeeper=True, **options)
        self.import_address = sandbox.address()
        for member, server in zip(self.cluster.members, self.servers, strict=True):
            member.zookeeper_address = server.zookeeper_address
            address = self.import_address if server is self.servers[0] else sandbox.address()
            member.flags.append(f"--listen-zookeeper-import-url={address}")
        self.cluster.start()

    def command(self, *arguments, directories=None):
        directories = directories or [server.data_dir for server in self.servers]
        command = [programs.tenure(), "zk", "migrate", "--server", self.import_address]
        return [
            *command,
            "--config",
            self.servers[0].data_dir / "zoo.cfg",
            # The servers share a host, so zoo.cfg has the port of only one.
            f"--zookeeper={self.zookeeper.connect_string}",
            f"--rehearsal-port-offset={PORT_OFFSET}",
            *arguments,
            *directories,
        ]

    def run(self, *arguments, **options):
        return output(*self.command(*arguments, **options), stderr=subprocess.STDOUT)

    def import_ahead(self, *arguments, **options):
        """Starts a migration, and returns its process once it waits for `cut_over`."""
        self.signal = self.sandbox.path / f"stopped-{time.monotonic_ns()}"
        wait = f"while [ -d {self.sandbox.path} -a ! -e {self.signal} ]; do sleep 0.02; done"
        command = self.command("--cutover-command", wait, *arguments, **options)
        process = self.sandbox.start("migrate", *command)
        process.wait_for_log("cutting over")
        return process

    def cut_over(self, process):
        self.signal.touch()
        return process.finish()

    def checksums(self):
        paths = [path for it in self.servers for path in it.data_dir.rglob("*") if path.is_file()]
        return {path: hashlib.sha256(path.read_bytes()).digest() for path in paths}


def resume(address, session, **options):
    return eventually("a port opens", lambda: wire.Session(address, resumes=session, **options))


@pytest.mark.parametrize("has_election", [False, True], ids=["calm", "election"])
def test_sessions_watches_and_late_writes_survive(sandbox, has_election):
    site = Site(sandbox, 3, "-Dzookeeper.snapCount=500", "-Dzookeeper.preAllocSize=64")
    leader = site.zookeeper.leader()
    first = next(server for server in site.servers if server is not leader)
    address = first.zookeeper_address
    writes = Writes(1)
    writer = wire.Session(address)
    writer.call(wire.AUTH, 0, "digest", "u:p")
    writer.create("/i")
    writer.exchange(*writes.batch(2000))
    with kazoo_client(site.zookeeper.connect_string, timeout=30) as client:
        states = []
        client.add_listener(states.append)
        client.create("/kazoo", ephemeral=True)
        kazoo_id = client.client_id[0]
        assert "which leaves" in site.run("--dry-run")

        migration = site.import_ahead()
        if has_election:
            leader.kill()
            writer = resume(address, writer)
            writer.call(wire.AUTH, 0, "digest", "u:p")
        writer.exchange(*writes.batch(2000))
        # This session begins after the import ahead, and watches two znodes.
        watcher = wire.Session(address)
        watcher.create("/missed")
        watcher.create("/later", mode=wire.EPHEMERAL)
        seen_zxid = watcher.exchange((wire.EXISTS, "/missed", False))[0].zxid
        writer.call(wire.SET_DATA, "/missed", b"new", -1)
        abandoned = wire.Session(address, 6000)
        abandoned.create("/abandoned", mode=wire.EPHEMERAL)
        expected = read_tree(address)
        site.zookeeper.kill()
        files = site.checksums()
        print(site.cut_over(migration))
        assert site.checksums() == files

        guess = types.SimpleNamespace(id=watcher.id, password=bytes(16))
        assert wire.Session(address, resumes=guess).id == 0, "a session needs its password"
        resumed = resume(address, watcher, last_zxid=seen_zxid)
        assert (resumed.id, resumed.timeout_ms) == (watcher.id, watcher.timeout_ms)
        assert resumed.password == watcher.password
        resumed.call(wire.EXISTS, "/", False)
        assert_tree(first, expected)
        frames = resumed.exchange(
            (wire.SET_WATCHES, wire.Long(seen_zxid), ["/missed", "/later"], [], [])
        )
        assert [it.body[1] for it in frames if it.opcode == "event"] == [b"/missed"]
        assert resumed.exchange((wire.SET_DATA, "/later", b"", -1))[0].body[1] == b"/later"

        # A session that has not been resumed survives a restart of all members.
        site.cluster.kill()
        site.cluster.start()
        writer = resume(address, writer)
        assert writer.id != 0
        eventually("kazoo reconnects", lambda: client.connected)
        assert (
            client.retry(client.exists, "/kazoo").ephemeralOwner == kazoo_id == client.client_id[0]
        )
        assert "LOST" not in states
        eventually("a session expires", lambda: writer.error_of(wire.EXISTS, "/abandoned", False))


def test_the_newest_log_of_the_quorum_counts(sandbox):
    site = Site(sandbox)
    leader = site.zookeeper.leader()
    behind, other = [server for server in site.servers if server is not leader]
    zk(behind.zookeeper_address, "create", "/early")
    behind.kill()
    zk(leader.zookeeper_address, "create", "/late")
    site.zookeeper.kill()
    site.run("--assume-current", directories=[behind.data_dir, other.data_dir])
    eventually("the write is there", lambda: zk(behind.zookeeper_address, "stat", "/late"))


def test_a_refused_or_interrupted_migration_leaves_zookeeper_usable(sandbox):
    site = Site(sandbox)
    first, second, _ = site.servers
    for server in site.servers:
        zk(server.zookeeper_address, "create", f"/{server.name}")
    for arguments, directories, message in [
        ([], None, "--cutover-command"),
        (["--dry-run"], [first.data_dir], "pass the directories of at least 2"),
        (["--dry-run"], [first.data_dir] * 2, "is of server 1 too"),
        (["--assume-current"], None, "still listens"),
        (["--cutover-command=true"], None, "still listens"),
        (["--cutover-command=false"], None, "the import is undone"),
    ]:
        with pytest.raises(CommandFailed, match=message):
            site.run(*arguments, directories=directories)
    stray = wire.Session(site.import_address, 4000)
    assert stray.error_of(wire.GET_CHILDREN, "/", False) != 0
    eventually(
        "its session expires",
        lambda: not site.cluster.members[0].metrics()["tenure_zookeeper_sessions"],
    )

    # Copies that nothing updates would lack the last writes.
    copies = [shutil.copytree(it.data_dir, f"{it.data_dir}-copy") for it in (first, second)]
    owner = wire.Session(first.zookeeper_address)
    owner.create("/owned", mode=wire.EPHEMERAL)
    with pytest.raises(CommandFailed, match=r"nothing has been changed.*--copy-command"):
        site.run("--cutover-command=false", directories=copies)

    migration = site.import_ahead()
    migration.send_signal(signal.SIGTERM)
    with pytest.raises(AssertionError, match="can be started again: interrupted"):
        migration.finish()

    migration = site.import_ahead()
    site.zookeeper.kill()
    migration.send_signal(signal.SIGKILL)
    assert "can be started again" in zk(site.import_address, "abort")
    site.zookeeper.start()
    owner = resume(first.zookeeper_address, owner)
    assert "tenure" not in four_letter_word(first.zookeeper_address, "srvr").splitlines()[0]

    site.zookeeper.kill()
    copy = "; ".join(f"cp -rT {it.data_dir} {it.data_dir}-copy" for it in (first, second))
    site.run("--assume-current", "--copy-command", copy, directories=copies)
    assert resume(first.zookeeper_address, owner).id == owner.id != 0
    with pytest.raises(CommandFailed, match="do NOT start ZooKeeper"):
        zk(site.import_address, "abort")
    with pytest.raises(CommandFailed, match="Error: the cluster has taken over"):
        site.run("--dry-run")


def test_the_pause_for_a_million_znodes(sandbox, quick):
    """Prints the longest time for which a writing client is not served. Times nothing else."""
    site = Site(sandbox, 1, "-Xmx3g")
    address = site.zookeeper.connect_string
    session = wire.Session(address)
    for parent in range(10 if quick else 1000):
        paths = [f"/p{parent}", *(f"/p{parent}/node-{child}" for child in range(999))]
        session.call(
            *wire.multi(wire.MULTI, [(wire.CREATE, it, bytes(100), wire.OPEN, 0) for it in paths])
        )
    print(site.run("--dry-run"))

    acknowledged = []
    retry = {"max_tries": -1, "backoff": 1}
    with kazoo_client(address, timeout=30, connection_retry=retry) as client:

        def write():
            client.retry(client.set, "/p0", str(len(acknowledged)).encode())
            acknowledged.append(time.monotonic())

        session_id = client.client_id[0]
        with repeating(write, interval=0.01):
            try:
                report = site.run("--cutover-command", f"kill -9 {site.zookeeper.pids}")
            except CommandFailed:
                # The writer would wait for a connection without end.
                client.stop()
                raise
            count = len(acknowledged)
            eventually("the client writes again", lambda: len(acknowledged) > count + 1)
        assert client.client_id[0] == session_id
        assert client.exists("/p0").version >= len(acknowledged)
    pause = max(later - earlier for earlier, later in itertools.pairwise(acknowledged))
    print(f"{report}\nthe client's longest pause: {pause:.1f} s")
    assert int(re.search(r"migrated (\d+) znodes", report)[1]) == 4 + (10_000 if quick else 10**6)
