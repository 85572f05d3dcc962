"""Rolling upgrades and rollbacks under load. Needs Go, for the stock etcdctl.

No acknowledged write may be lost, the members must agree after each step, and the continuous backup
must have no gap. DEBUG_BINARY names an existing debug build, and BASELINE_BINARY an existing build
of the last release.
"""

import contextlib
import itertools
import json
import os
import re
import time
from pathlib import Path

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import ROOT, CommandFailed, output, run
from tests.harness.sandbox import repeating
from tests.harness.waiting import eventually

# The commit of the last release.
BASELINE = (ROOT / "tests/upgrade/baseline").read_text().strip()


def test_upgrade_to_the_next_release(sandbox):
    """An artificial next release raises the feature level only once all members run it."""
    # With this variable, a debug build announces one more protocol version and feature level.
    new = ["env", "TENURE_TEST_NEXT_RELEASE=1", debug_build()]
    old = [programs.tenure()]
    with cluster_under_load(sandbox, old, new) as cluster:
        (level,) = feature_levels(cluster)
        protocol = newest_protocol(cluster.members[0])
        upgrade_two_and_roll_back(cluster, old, new)
        replace(cluster.members, new)
        assert newest_protocol(cluster.members[0]) == protocol + 1
        eventually("the feature level rises", lambda: feature_levels(cluster) == {level + 1})


def test_upgrade_from_the_last_release(sandbox):
    """This build replaces the last release, one member at a time."""
    old = [baseline_build(sandbox)]
    new = [programs.tenure()]
    minor_releases = minor_version(new) - minor_version(old)
    assert minor_releases in (0, 1), "the baseline must be of this or the previous minor release"
    with cluster_under_load(sandbox, old, new) as cluster:
        upgrade_two_and_roll_back(cluster, old, new)
        replace(cluster.members, new)
        # Once all members are upgraded, a rollback is supported only between patch releases.
        if minor_releases == 0:
            replace(cluster.members, old)


def upgrade_two_and_roll_back(cluster, old, new):
    first, second, _ = cluster.members
    levels = feature_levels(cluster)
    protocol = newest_protocol(first)
    replace([first], new)
    assert newest_protocol(first) == protocol
    replace([second], new)
    assert feature_levels(cluster) == levels
    replace([second, first], old)


def replace(members, tenure):
    """Restarts one member after the other with the command `tenure`, and compares all hashes."""
    for member in members:
        cluster = member.cluster
        member.stop()
        # The member falls so far behind that it needs a snapshot.
        time.sleep(3)
        member.command = [*tenure, "serve"]
        member.start()
        cluster.wait_healthy()
        revision = put(cluster, "step", member.name)
        time.sleep(2)
        rows = etcdctl(cluster, "endpoint", "hashkv", f"--rev={revision}", "--command-timeout=1m")
        hashes = [row.split(",")[1] for row in rows.splitlines()]
        assert hashes == [hashes[0]] * 3


@contextlib.contextmanager
def cluster_under_load(sandbox, old, new):
    """Yields members of `old`. Afterwards, checks the clients, and reads the backup with `new`."""
    key = sandbox.write("key", f"{1:064}\n")
    backup = [f"--backup-url=file://{sandbox.path}/bucket", f"--backup-key-file={key}"]
    flags = ["--backup-interval=500ms", "--snapshot-count=500", "--snapshot-catchup-entries=50"]
    cluster = Cluster(sandbox, 3, *backup, *flags, command=[*old, "serve"]).start()
    clients = Clients(cluster)
    with repeating(clients.write), repeating(clients.generate_load, interval=0.1):
        # A member without a leader refuses a new watch, and etcdctl would exit.
        clients.watch.wait_for_log("count/")
        yield cluster
    last_revision = put(cluster, "last", "write")
    # Lets the watch and the backup catch up.
    time.sleep(2)
    clients.check(last_revision)
    run(*new, "backup", "verify", *backup)
    _heading, *ranges = output(*new, "backup", "list", *backup).splitlines()
    assert len(ranges) == 1, "the backup has a gap"
    restored = sandbox.path / "restored.db"
    run(*new, "backup", "restore", *backup, f"--to={last_revision}", f"--output={restored}")


class Clients:
    """A lease holder, a writer, a watcher of its keys, and a load generator."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.numbers = itertools.count()
        self.acknowledged = set()
        lease = etcdctl(cluster, "lease", "grant", 15).split()[1]
        etcdctl(cluster, "put", "leased", "value", f"--lease={lease}")
        self._start("lease", "keep-alive", lease)
        self.watch = self._start("watch", "--prefix", "count/", "--rev=1")

    def write(self):
        key = f"count/{next(self.numbers)}"
        with contextlib.suppress(CommandFailed):
            put(self.cluster, key, "")
            self.acknowledged.add(key)

    def generate_load(self):
        # The load generator fails when a member stops.
        options = ["--rate=500", "--value-bytes=16-2000", "--seconds=2"]
        self.cluster.ctl("bench", "put", *options, check=False)

    def check(self, last_revision):
        stored = etcdctl(self.cluster, "get", "--prefix", "count/", "--keys-only").split()
        assert len(self.acknowledged) > 100
        assert last_revision > len(stored) + 2000, "the load generator has written too little"
        assert self.acknowledged <= set(stored)
        assert sorted(re.findall("^count/.*", self.watch.log(), re.MULTILINE)) == sorted(stored)
        assert etcdctl(self.cluster, "get", "leased", "--print-value-only") == "value"

    def _start(self, verb, *arguments):
        command = self.cluster.ctl_command(verb, *arguments, program=programs.etcdctl())
        return self.cluster.sandbox.start(verb, *command)


def etcdctl(cluster, *arguments):
    return cluster.ctl(*arguments, program=programs.etcdctl())


def put(cluster, key, value):
    """Writes a key, and returns the revision."""
    return json.loads(etcdctl(cluster, "put", key, value, "-w", "json"))["header"]["revision"]


def feature_levels(cluster):
    return {member.metrics()["tenure_feature_level"] for member in cluster.members}


def newest_protocol(member):
    """Returns the newest version of the peer protocol that a member has used since its start."""
    return max(map(int, re.findall(r"protocol=(\d+)", member.log())))


def minor_version(tenure):
    """Returns the N of a binary's version 0.N.PATCH."""
    return int(re.search(r"Tenure Version: 0\.(\d+)", output(*tenure, "--version"))[1])


def debug_build():
    if path := os.environ.get("DEBUG_BINARY"):
        return Path(path).absolute()
    run("cargo", "build", "--locked", env={"CARGO_PROFILE_DEV_OPT_LEVEL": 1})
    return programs.TARGET / "debug/tenure"


def baseline_build(sandbox):
    if path := os.environ.get("BASELINE_BINARY"):
        return Path(path).absolute()
    archive = sandbox.path / "source.tar"
    run("git", "archive", "--prefix=source/", f"--output={archive}", BASELINE)
    # With the commit's timestamps, Cargo could take the build of another commit for current.
    run("tar", "--extract", "--touch", f"--file={archive}", cwd=sandbox.path)
    target = programs.TARGET / "earlier"
    options = ["--release", "--locked", f"--target-dir={target}"]
    run("cargo", "build", *options, cwd=sandbox.path / "source")
    return target / "release/tenure"
