"""Snapshots are interchangeable between Tenure and etcd."""

import json
import re
import subprocess

import pytest

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import run


def etcdutl():
    return programs.etcd(program="etcdutl")


def etcdctl(cluster, *arguments, **options):
    return cluster.ctl(*arguments, program=programs.etcdctl(), **options)


def save(cluster):
    path = cluster.members[0].data_dir.with_suffix(".db")
    etcdctl(cluster, "snapshot", "save", path)
    return path


def restore(sandbox, system, snapshot, *flags):
    """Returns a new, running cluster of `system` with the data of a snapshot."""
    cluster = Cluster(sandbox, 1, system=system, prefix=f"{snapshot.stem}-{system}")
    arguments = ["snapshot", "restore", snapshot, *cluster.members[0].identity(), *flags]
    if system == "etcd":
        run(etcdutl(), *arguments)
    else:
        run(programs.tenure(), *arguments, "--keep-revisions", "--keep-leases")
    return cluster.start()


def revision_of(cluster):
    return json.loads(etcdctl(cluster, "get", "a", "-w=json"))["header"]["revision"]


def fields(cluster, *command):
    """Returns the fields of a response, except those that a restore changes."""
    lines = etcdctl(cluster, *command, "-w=fields").splitlines()
    return [line for line in lines if not re.search("ClusterID|MemberID|RaftTerm", line)]


def contents(cluster):
    """Returns all that a client can see: keys and their history, users, leases and the hash."""
    newest = revision_of(cluster)
    leases = etcdctl(cluster, "lease", "list")
    lease = etcdctl(cluster, "lease", "timetolive", leases.split()[-1], "--keys")
    return {
        "keys": [
            fields(cluster, "get", "", "--prefix", f"--rev={revision}")
            for revision in (20, 25, newest - 1, newest)
        ],
        "users": etcdctl(cluster, "user", "list"),
        "user": etcdctl(cluster, "user", "get", "ann"),
        "role": etcdctl(cluster, "role", "get", "some"),
        "leases": leases,
        "lease": re.sub(r"remaining\(\d+s\)", "", lease),
        "hash": etcdctl(cluster, "endpoint", "hashkv").partition(",")[2],
    }


def assert_same_status(snapshot):
    """Checks that `tenure snapshot status` prints the same as etcdutl, in every format."""

    def status(program, output_format):
        command = [program, "snapshot", "status", snapshot, "-w", output_format]
        # etcdutl does not support protobuf here, and the errors must be equal too.
        result = run(*command, stderr=subprocess.STDOUT, check=output_format != "protobuf")
        return result.returncode, result.stdout

    for output_format in ("simple", "json", "fields", "table", "protobuf"):
        assert status(programs.tenure(), output_format) == status(etcdutl(), output_format)


@pytest.fixture
def tenure(sandbox):
    """A member of Tenure with a compacted history, a large value, a lease, a user and a role."""
    cluster = Cluster(sandbox, 1).start()
    for number in range(1, 31):
        etcdctl(cluster, "put", f"key{number % 7}", f"value {number}")
    etcdctl(cluster, "put", "large", input="v" * 1_000_000)
    etcdctl(cluster, "del", "key3", "key5")
    etcdctl(cluster, "txn", input="\nput a 1\nput b 2\ndel key1\n\n\n")
    etcdctl(cluster, "compaction", 20)
    lease = etcdctl(cluster, "lease", "grant", 1000).split()[1]
    etcdctl(cluster, "put", "leased", "x", "--lease", lease)
    etcdctl(cluster, "user", "add", "ann:password")
    etcdctl(cluster, "role", "add", "some")
    etcdctl(cluster, "role", "grant-permission", "some", "readwrite", "users/", "--prefix")
    etcdctl(cluster, "user", "grant-role", "ann", "some")
    return cluster


@pytest.fixture
def etcd(sandbox, tenure):
    """A member of etcd that was restored from `tenure`, and has changed the data since."""
    cluster = restore(sandbox, "etcd", save(tenure))
    etcdctl(cluster, "put", "after", "restore")
    etcdctl(cluster, "del", "key2")
    etcdctl(cluster, "user", "add", "bob:password")
    return cluster


def test_both_clients_save_the_same_file(sandbox, tenure):
    """`tenure snapshot save` writes the same bytes as etcdctl."""
    tenure.ctl("snapshot", "save", sandbox.path / "own.db")
    run("cmp", save(tenure), sandbox.path / "own.db")


def test_etcd_restores_a_snapshot_of_tenure(sandbox, tenure):
    """etcd has the same keys, history, leases, users and hash after `etcdutl snapshot restore`."""
    expected = contents(tenure)
    snapshot = save(tenure)
    assert_same_status(snapshot)
    assert contents(restore(sandbox, "etcd", snapshot)) == expected


def test_tenure_restores_a_snapshot_of_etcd(sandbox, etcd):
    """Tenure has the same keys, history, leases, users and hash after a restore."""
    expected = contents(etcd)
    snapshot = save(etcd)
    assert_same_status(snapshot)
    assert contents(restore(sandbox, "tenure", snapshot)) == expected


def test_tenure_restores_the_database_file_of_etcd(sandbox, etcd):
    """The database of a stopped etcd can be restored, although it has no checksum at its end."""
    expected = contents(etcd)
    etcd.members[0].stop()
    database = etcd.members[0].data_dir / "member/snap/db"
    assert_same_status(database)
    assert contents(restore(sandbox, "tenure", database, "--skip-hash-check")) == expected


def test_a_bumped_revision_behaves_as_in_etcd(sandbox, etcd):
    """After `--bump-revision`, revisions continue far above the old ones, which are compacted."""
    old = f"--rev={revision_of(etcd) - 2}"
    snapshot = save(etcd)
    failing = {"check": False, "stderr": subprocess.STDOUT, "timeout": 30}

    def behaviour(system):
        flags = ["--bump-revision=1000000000", "--mark-compacted"]
        cluster = restore(sandbox, system, snapshot, *flags)
        return [
            fields(cluster, "get", "", "--prefix"),
            re.search("Error: .*", etcdctl(cluster, "get", "a", old, **failing))[0],
            re.search("watch was canceled.*", etcdctl(cluster, "watch", "a", old, **failing))[0],
            fields(cluster, "put", "a", "later"),
        ]

    assert behaviour("tenure") == behaviour("etcd")
