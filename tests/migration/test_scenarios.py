"""Migrates real etcd clusters to Tenure and back. Needs Go, and micromamba for etcd 3.4.

The Go program in this directory has the steps and the checks of each scenario. After a failure, it
keeps the members' logs and data. A case's id has etcd's version and the number of members. "secure"
adds peer TLS and users.
"""

import dataclasses
import itertools

import pytest

from tests.harness import programs
from tests.harness.processes import output

VERSIONS = ["3.5.36", "3.6.17", programs.REFERENCE_ETCD]


@dataclasses.dataclass
class Origin:
    """The etcd cluster with which a scenario begins."""

    version: str
    members: int = 3
    secure: bool = False

    def __str__(self):
        return f"{self.version}-{self.members}-{'secure' if self.secure else 'plain'}"


PLAIN = [Origin(version) for version in VERSIONS]
SECURE = [Origin(version, secure=True) for version in VERSIONS]
PLAIN_FIVE = [Origin(version, 5) for version in VERSIONS]
SECURE_FIVE = [Origin(version, 5, secure=True) for version in VERSIONS]
# This version can be migrated only by stopping all members.
ETCD_3_4 = [Origin("3.4.16")]


def origins(*groups):
    return pytest.mark.parametrize("origin", list(itertools.chain(*groups)), ids=str)


def restore_tool_flag(origin):
    tool = "etcdctl" if origin in ETCD_3_4 else "etcdutl"
    return f"-restore-tool={programs.etcd(origin.version, tool)}"


@pytest.fixture
def play(sandbox, origin, seed, quick):
    """A function that runs a scenario with `runs` consecutive seeds, or with one if quick."""
    programs.debian("openssl")

    def play(scenario, *flags, runs=1):
        runs = 1 if quick else runs
        # A member has two addresses, and a restore gives each member two new ones.
        addresses = [sandbox.address() for _ in range(4 * origin.members)]
        report = output(
            programs.go("tests", "./migration"),
            f"-tenure={programs.tenure()}",
            f"-etcd={programs.etcd(origin.version)}",
            f"-addresses={','.join(addresses)}",
            f"-members={origin.members}",
            f"-secure={origin.secure}",
            f"-seed={seed}",
            f"-runs={runs}",
            *flags,
            origin.version,
            scenario,
        )
        print(report)
        assert report.count(f"ok: {scenario},") == runs

    return play


@origins(ETCD_3_4, PLAIN, SECURE, SECURE_FIVE)
def test_take_over(play):
    """All members are killed under load, and Tenure starts on their directories."""
    play("take-over")


@origins(ETCD_3_4, PLAIN, SECURE)
def test_separate_wal_directory(play):
    """Tenure takes over members that use --wal-dir."""
    play("wal-dir")


@origins(ETCD_3_4, PLAIN, SECURE)
def test_restored_directories(play, origin):
    """Tenure starts on directories made by etcd's restore, and repairs a member with other data."""
    play("restored", restore_tool_flag(origin))


@origins(PLAIN, SECURE)
def test_bumped_revision(play, origin):
    """A cluster that was restored with --bump-revision is migrated and exported."""
    play("bumped", restore_tool_flag(origin))


@origins(ETCD_3_4, PLAIN, SECURE)
def test_interrupted_conversion(play):
    """Tenure is killed while it converts a directory, and etcd is tried on it."""
    play("interrupted")


@origins(ETCD_3_4, PLAIN)
def test_absent_founder(play):
    """A cluster is migrated although one of its initial members has never started."""
    play("absent-founder")


@origins(PLAIN)
def test_no_snap_files(play):
    """Tenure takes over a directory without .snap files, whose first WAL segment is purged."""
    play("no-snap-files")


@origins(ETCD_3_4, PLAIN)
def test_flags_are_accepted(play):
    """Tenure accepts the flags of each version of etcd."""
    play("flags")


@origins(ETCD_3_4, PLAIN)
def test_cleanup(play):
    """The cleanup removes etcd's temporary files, and not another member's backup."""
    play("cleanup")


@origins([Origin(programs.REFERENCE_ETCD)], SECURE, SECURE_FIVE)
def test_rolling_migration(play):
    """One member after the other is replaced under load."""
    play("rolling")


@origins(PLAIN, PLAIN_FIVE)
def test_write_pause(play):
    """The longest pause of writes is compared with that in a rolling restart of etcd."""
    play("pause")


@origins(PLAIN, SECURE)
def test_following_etcd(play):
    """Tenure and etcd execute the same random requests, and Tenure catches up by a snapshot."""
    play("following")


@origins(PLAIN, SECURE)
def test_joining_as_a_learner(play):
    """Tenure joins as a learner, is promoted, and is replaced by an etcd again."""
    play("learner")


@origins(PLAIN, SECURE)
def test_retreat_before_the_switch(play):
    """Two of three members are replaced, and then replaced by etcd again."""
    play("retreat")


@origins(PLAIN, SECURE)
def test_export_after_the_switch(play):
    """A cluster goes back to etcd after the switch to Tenure's protocol."""
    play("export")


@origins(PLAIN, SECURE)
def test_longest_log(play):
    """The leader dies, and only Tenure has its last entries."""
    play("longest-log")


@origins(PLAIN, PLAIN_FIVE)
def test_random_kills(play):
    """The members are replaced in random order, with kills at random times."""
    play("kills", runs=17)


@origins(PLAIN, SECURE)
def test_diverged_member(play):
    """One etcd has a wrong value, which Tenure never serves or copies."""
    play("diverged", runs=6)


@origins(PLAIN)
def test_lagging_witness(play):
    """A member with a wrong value is elected beside a lagging one; the healthy one starts last."""
    play("witness", runs=3)


@origins(ETCD_3_4, PLAIN)
def test_different_auth_revisions(play):
    """A cluster is migrated although each etcd has another auth revision."""
    play("auth-revisions", runs=3)


@origins(PLAIN)
def test_short_leases(play):
    """etcd raises the TTL of short leases, by an election timeout that is not the default."""
    play("short-leases", runs=3)


@origins(PLAIN, SECURE)
def test_unusual_requests(play):
    """The last etcd executes requests that Tenure's own client port refuses."""
    play("unusual", runs=2)


@origins([Origin("3.5.21", secure=True)])
def test_transaction_that_an_old_release_permits(play):
    """The last etcd is killed after a transaction that newer releases and Tenure deny."""
    play("unchecked-txn")


@origins(ETCD_3_4, [Origin("3.5.21")])
def test_v2_keys(play):
    """Keys of the v2 API stop a take-over or a following member, and nothing else does."""
    play("v2-keys")


@origins(PLAIN, SECURE)
def test_random_flags_and_requests(play):
    """A rolling migration succeeds with random flags, short leases and unusual random requests."""
    play("random", runs=2)
