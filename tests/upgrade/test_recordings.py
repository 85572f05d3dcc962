"""This build opens the files of every release, and finds what that release has reported."""

import json

import pytest

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import output, run
from tests.harness.waiting import eventually
from tests.upgrade.freeze import freeze
from tests.upgrade.recording import ARCHIVES
from tests.upgrade.recording.members import Member, encoded, socket_url
from tests.upgrade.recording.report import content, handshakes, open_and_report

every_release = pytest.mark.parametrize(
    "archive", sorted(ARCHIVES.iterdir()), ids=lambda path: path.name.removesuffix(".tar.gz")
)


@every_release
def test_members(sandbox, archive):
    """The three members have the whole recorded content, and accept writes."""
    expected = unpack(sandbox, archive)
    cluster, found = open_and_report(sandbox)
    assert found.keys() == expected.keys()
    for name in expected:
        assert_same(found[name], expected[name], name)
    assert_writable(cluster.members)


@every_release
def test_continuous_backup(sandbox, archive):
    """The encrypted backup has the recorded hashes, and restores the recorded content."""
    expected = unpack(sandbox, archive)
    run(programs.tenure(), "backup", "verify", *backup_flags(sandbox))
    check_restore(sandbox, expected, "backup", "restore", "--to=latest", *backup_flags(sandbox))


@every_release
def test_snapshot(sandbox, archive):
    """The saved snapshot restores the recorded content."""
    check_restore(sandbox, unpack(sandbox, archive), "snapshot", "restore", "snapshot.db")


def test_this_build_can_be_recorded(sandbox):
    """The recorder works between two releases. It compares its files with the running cluster."""
    archive = sandbox.path / "new.tar.gz"
    freeze(archive)
    expected = unpack(sandbox, archive)
    check_restore(sandbox, expected, "backup", "restore", "--to=latest", *backup_flags(sandbox))


@pytest.mark.parametrize("source", ["directory", "backup"])
def test_single_member_of_the_first_release(sandbox, source):
    """An archive of 0.1.0 with one member, which reports only its keys, opens and restores."""
    extract(sandbox, ARCHIVES.parent / "0.1.0.tar.gz")
    cluster = Cluster(sandbox, 1, zookeeper=True)
    [member] = cluster.members
    if source == "backup":
        member.data_dir = sandbox.path / "restored"
        restore = ["restore", "--to=latest", "--keep-revisions", *member.identity()]
        for command in (["verify"], restore):
            run(programs.tenure(), "backup", *command, *backup_flags(sandbox))
    member.start()
    eventually("it is ready", lambda: member.process.check_running() or member.get("/readyz").ok)

    def ctl(user, *arguments, **options):
        return cluster.ctl(*arguments, f"--user={user}:password", **options)

    for revision, file in [(0, "keys"), (25, "keys-at-25")]:
        keys = ctl("root", "get", "", "--prefix", f"--rev={revision}")
        assert keys.strip() == (sandbox.path / file).read_text().strip()
    assert "found 2 leases" in ctl("root", "lease", "list")
    for number in (1, 2):
        assert ctl(f"user{number}", "get", "key3").startswith("key3\n")
        with pytest.raises(AssertionError, match="permission denied"):
            ctl(f"user{number}", "get", "leased1")
        zk = [programs.tenure(), "zk", "--server", cluster.connect_string]
        assert output(*zk, "get", f"/node{number}") == f"data{number}"
    ctl("root", "put", "key", "value")


def extract(sandbox, archive):
    run("tar", "--extract", "--gzip", f"--file={archive}", cwd=sandbox.path)


def unpack(sandbox, archive):
    """Extracts an archive, and returns the recorded report of each member."""
    extract(sandbox, archive)
    # 0.2.0 has resumed imported sessions with any password, which was a fault.
    text = (sandbox.path / "report.json").read_text().replace('"any password"', '"own password"')
    return json.loads(text)


def backup_flags(sandbox):
    return [f"--backup-url=file://{sandbox.path}/bucket", f"--backup-key-file={sandbox.path}/key"]


def check_restore(sandbox, reports, *command):
    """Restores a cluster of one, and compares it with the recorded cluster."""
    member = Member(sandbox, "restored")
    url = socket_url(member.name)
    flags = ["--name=restored", "--data-dir=restored", f"--initial-advertise-peer-urls={url}"]
    flags += [f"--initial-cluster=restored={url}", "--keep-revisions", "--keep-leases"]
    run(programs.tenure(), *command, *flags, cwd=sandbox.path)
    member.start(f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}")
    member.wait_ready()
    clients = json.loads((sandbox.path / "clients.json").read_text())
    found = content(member, clients)
    # A restored cluster has new members, and continues no client's session: it may lack writes.
    assert [it["name"] for it in found.pop("members")] == ["restored"]
    retries = zip(clients["writes"], found.pop("retries"), strict=True)
    errors = {response.get("error") for write, response in retries if "session" in write}
    assert errors <= {"tenure: serial number is too old", "etcdserver: permission denied"}
    assert set(handshakes(member, clients).values()) == {"refused"}
    not_restored = {"members", "supervisor", "retries", "handshakes"}
    expected = {key: value for key, value in reports["n1"].items() if key not in not_restored}
    # The data of this znode lists the members.
    for report in (found, expected):
        report["znodes"]["/zookeeper/config"] |= {"data": None, "stat": None}
    assert_same(found, expected, member.name)
    assert_writable([member])


def assert_same(found, expected, name):
    assert found.keys() == expected.keys(), name
    for key in expected:
        assert found[key] == expected[key], f"{name}: {key}"


def assert_writable(members):
    for writer in members:
        writer.call("kv/put", key=encoded("new"), value=encoded(writer.name))
        for reader in members:
            [pair] = reader.call("kv/range", key=encoded("new"))["kvs"]
            assert pair["value"] == encoded(writer.name)
