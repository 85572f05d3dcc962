"""`tenure zk import` with files that real ZooKeeper servers have written."""

import random

import pytest

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import CommandFailed, output
from tests.harness.waiting import eventually
from tests.harness.zookeeper import Ensemble, four_letter_word
from tests.zookeeper import wire
from tests.zookeeper.tools import (
    assert_matches,
    import_files,
    read_tree,
    reference_server,
    save_and_restore,
    zk,
)


class Writes(random.Random):
    """A generator of writes for all kinds of znodes below /i."""

    def batch(self, count):
        kinds = [self.operation] * 5 + [self.multi, self.set_acl]
        return [self.choice(kinds)() for _ in range(count)]

    def operation(self):
        path = self.path()
        data = self.choice([None, b"", self.randbytes(self.randrange(2000))])
        mode = self.choice([wire.PERSISTENT] * 5 + [wire.EPHEMERAL, wire.SEQUENTIAL])
        operations = [
            (wire.CREATE, path, data, self.acl(), mode),
            (wire.CREATE_CONTAINER, path, data, wire.OPEN, wire.CONTAINER),
            (wire.CREATE_TTL, path, data, wire.OPEN, wire.WITH_TTL, wire.Long(3_600_000)),
            (wire.SET_DATA, path, data, -1),
            (wire.DELETE, path, -1),
        ]
        return self.choice(operations)

    def multi(self):
        return wire.multi(wire.MULTI, [self.operation(), (wire.CHECK, "/i", -1), self.operation()])

    def set_acl(self):
        return (wire.SET_ACL, self.path(), self.acl(), -1)

    def path(self):
        return "/i" + "".join(f"/{self.randrange(12)}" for _ in range(self.randint(1, 3)))

    def acl(self):
        entry = (self.randrange(32), "ip", f"10.0.0.{self.randrange(99)}")
        return self.choice([wire.OPEN, [*wire.OPEN, entry], wire.CREATOR_ONLY])


def write_under_load(address):
    """Sends random writes, pipelined so that they continue while ZooKeeper writes snapshots."""
    writes = Writes(1)
    session, *others = [wire.Session(address) for _ in range(4)]
    session.call(wire.AUTH, 0, "digest", "u:p")
    session.create("/i", bytes(1_048_000))
    for turn in range(100):
        others[turn % 3].send(*writes.batch(50))
        if turn >= 97:
            others[turn % 3].send((wire.CLOSE,))
        session.exchange(*writes.batch(100))
    for other in others:
        while other.receive().opcode != wire.CLOSE:
            pass


def create_examples(servers):
    """Creates a few znodes, using only features that ZooKeeper 3.4 has."""
    address = servers.members[0].zookeeper_address
    session = wire.Session(address)
    session.call(wire.AUTH, 0, "digest", "u:p")
    session.create("/grüße-€", b"text")
    session.create("/secret", b"data", wire.CREATOR_ONLY)
    for timeout_ms in (6000, 40000):
        wire.Session(address, timeout_ms).create(f"/owned-{timeout_ms}", mode=wire.EPHEMERAL)


def check_examples(server):
    session = wire.Session(server.connect_string)
    assert session.error_of(wire.GET_DATA, "/secret", False) == wire.NO_AUTH
    session.call(wire.AUTH, 0, "digest", "u:p")
    assert session.call(wire.GET_DATA, "/secret", False)[0] == b"data"
    assert session.call(wire.GET_DATA, "/grüße-€", False)[0] == b"text"


def assert_tree(server, expected):
    found = read_tree(server.zookeeper_address)
    for path in sorted(found.keys() | expected.keys(), reverse=True):
        assert found.get(path) == expected.get(path), f"{path} was {expected.get(path)!r:.300}"


def files(zookeeper, kind):
    """Returns the first server's files of the kind "log" or "snapshot", oldest first."""
    paths = zookeeper.members[0].data_dir.glob(f"version-2/{kind}.*")
    return sorted(paths, key=lambda path: int(path.name.split(".")[1], 16))


def dry_run(zookeeper):
    return output(programs.tenure(), "zk", "import", "--dry-run", zookeeper.members[0].data_dir)


@pytest.mark.parametrize("compression", [pytest.param("", id="plain"), "gz", "snappy"])
def test_files_written_under_load(sandbox, compression):
    """All znodes are the same after an import of fuzzy snapshots, and after a restore."""
    options = ["snapCount=500", "preAllocSize=64", f"snapshot.compression.method={compression}"]
    zookeeper = reference_server(sandbox, *[f"-Dzookeeper.{it}" for it in options]).start()
    write_under_load(zookeeper.connect_string)
    expected = read_tree(zookeeper.connect_string)
    assert len(expected) > 100
    zookeeper.kill()
    # Raise the epoch, as elections without a following write would.
    (zookeeper.members[0].data_dir / "version-2/currentEpoch").write_text("8\n")

    # Tenure deletes emptied containers 30 seconds after the import, so the comparison and the
    # snapshot come first.
    cluster = Cluster(sandbox, 3, "--zookeeper-expose-znodes", zookeeper=True).start()
    first, _, third = cluster.members
    assert "digest matches" in import_files(cluster, zookeeper)
    assert "Zxid: 0x9000" in four_letter_word(first.zookeeper_address, "srvr")
    assert_tree(third, expected)
    with pytest.raises(CommandFailed, match="has znodes already"):
        import_files(cluster, zookeeper)
    assert_tree(save_and_restore(first).members[0], expected)

    # Recovery from each older snapshot must give the same digest.
    snapshots = files(zookeeper, "snapshot")
    assert len(snapshots) > 1
    for newest in reversed(snapshots[1:]):
        newest.unlink()
        assert "digest matches" in dry_run(zookeeper)


def test_a_snapshot_without_a_digest_is_verified_by_the_log(sandbox):
    """The snapshot that ZooKeeper takes at its second restart has no digest."""
    zookeeper = reference_server(sandbox).start()
    zk(zookeeper.connect_string, "create", "/a")
    for _ in range(2):
        zookeeper.kill()
        zookeeper.start()
    assert "digest matches" in dry_run(zookeeper)


@pytest.mark.parametrize("algorithm", ["SHA-256", "SHA3-256"])
def test_names_passwords_and_session_timeouts_are_kept(sandbox, algorithm):
    """The files come from a JVM whose charset is ASCII, with another digest algorithm."""
    option = f"-Dzookeeper.DigestAuthenticationProvider.digestAlg={algorithm}"
    zookeeper = reference_server(sandbox, "-Dfile.encoding=US-ASCII", option)
    zookeeper.command = ["env", "LC_ALL=C", *zookeeper.command]
    create_examples(zookeeper.start())
    zookeeper.kill()
    assert "digest matches" in dry_run(zookeeper)

    flag = f"--zookeeper-digest-algorithm={algorithm}"
    cluster = Cluster(sandbox, 1, flag, zookeeper=True).start()
    assert_matches(import_files(cluster, zookeeper), f"1 znodes, such as /secret.*{algorithm}")
    check_examples(cluster)

    session = wire.Session(cluster.connect_string)
    eventually(
        "the short session expires",
        lambda: session.error_of(wire.EXISTS, "/owned-6000", False) == wire.NO_NODE,
    )
    session.call(wire.EXISTS, "/owned-40000", False)


def test_a_snapshot_without_logs(sandbox):
    """The import accepts a snapshot alone, as ZooKeeper does, but only with a flag."""
    zookeeper = reference_server(sandbox).start()
    create_examples(zookeeper)
    zookeeper.kill()
    # ZooKeeper takes a snapshot when it starts.
    zookeeper.start().kill()
    for log in files(zookeeper, "log"):
        log.unlink()

    cluster = Cluster(sandbox, 1, zookeeper=True).start()
    with pytest.raises(CommandFailed, match=r"there is no log\.ZXID"):
        import_files(cluster, zookeeper)
    import_files(cluster, zookeeper, "--skip-missing-log")
    check_examples(cluster)
    check_examples(zookeeper.start())


def test_logs_of_zookeeper_3_4_without_a_snapshot(sandbox):
    """The import accepts logs without digests only with a flag."""
    zookeeper = Ensemble(sandbox, 3, "-cp", programs.class_path("zookeeper-3.4")).start()
    create_examples(zookeeper)
    zookeeper.kill()
    for snapshot in files(zookeeper, "snapshot"):
        snapshot.unlink()

    cluster = Cluster(sandbox, 1, zookeeper=True).start()
    with pytest.raises(CommandFailed, match="--skip-verification"):
        import_files(cluster, zookeeper)
    assert "not verified" in import_files(cluster, zookeeper, "--skip-verification")
    check_examples(cluster)
