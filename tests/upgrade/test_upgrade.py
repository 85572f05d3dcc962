"""Rolling upgrades and rollbacks under load. Needs Go, for the stock etcdctl.

After each step, no acknowledged write may be lost, the members must agree, and they must have and
enforce all users, znodes and quotas. The continuous backup must have no gap, and must restore.
DEBUG_BINARY names an existing debug build, and BASELINE_BINARY an existing build of the last
release.
"""

import contextlib
import functools
import json
import os
import re
import shutil
import time
from pathlib import Path

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import ROOT, output, run
from tests.harness.sandbox import repeating
from tests.harness.waiting import eventually
from tests.upgrade.clients import (
    EtcdClients,
    ZooKeeperSession,
    counted_keys,
    etcdctl,
    generate_load,
    put,
)
from tests.upgrade.tenants import (
    AS_ROOT,
    SERVER_FLAGS,
    Tenants,
    enable_authentication,
    retried,
    zookeeper_client,
)

# The commit of the last release.
BASELINE = (ROOT / "tests/upgrade/baseline").read_text().strip()
# The number of entries between two checkpoints.
SNAPSHOT_COUNT = 300


def test_upgrade_to_the_next_release(sandbox):
    """An artificial next release raises the feature level only once all members run it."""
    # With this variable, a debug build announces one more protocol version and feature level.
    new = ["env", "TENURE_TEST_NEXT_RELEASE=1", debug_build()]
    old = [programs.tenure()]
    with site_under_load(sandbox, old, new) as site:
        cluster = site.cluster
        (level,) = feature_levels(cluster)
        protocol = newest_protocol(cluster.members[0])
        upgrade_two_and_roll_back(site, old, new)
        site.replace(cluster.members, new)
        assert newest_protocol(cluster.members[0]) == protocol + 1
        eventually("the feature level rises", lambda: feature_levels(cluster) == {level + 1})


def test_upgrade_from_the_last_release(sandbox):
    """This build replaces the last release one member at a time, and restores its backup."""
    old = [baseline_build(sandbox)]
    new = [programs.tenure()]
    minor_releases = minor_version(new) - minor_version(old)
    assert minor_releases in (0, 1), "the baseline must be of this or the previous minor release"
    alone = Cluster(sandbox, 1, prefix="alone").start()
    (own_level,) = feature_levels(alone)
    alone.kill()
    with site_under_load(sandbox, old, new) as site:
        cluster = site.cluster
        (old_level,) = feature_levels(cluster)
        upgrade_two_and_roll_back(site, old, new)
        site.replace(cluster.members, new)
        eventually("the feature level is ours", lambda: feature_levels(cluster) == {own_level})
        # Once all members are upgraded, a rollback is supported only between patch releases.
        if minor_releases == 0:
            site.replace(cluster.members, old)
        elif own_level > old_level:
            member = cluster.members[0]
            member.stop()
            member.command = [*old, "serve"]
            assert member.start().wait(180) == 1
            # A checkpoint in a newer format is read before the feature level.
            assert re.search("with a newer version|is not known to this version", member.log())
            member.command = [*new, "serve"]
            cluster.start()
            site.check()


def upgrade_two_and_roll_back(site, old, new):
    first, second, _ = site.cluster.members
    levels = feature_levels(site.cluster)
    protocol = newest_protocol(first)
    site.replace([first], new)
    assert newest_protocol(first) == protocol
    site.replace([second], new)
    assert feature_levels(site.cluster) == levels
    site.replace([second, first], old)
    assert old in site.snapshot_receivers and new in site.snapshot_receivers


@contextlib.contextmanager
def site_under_load(sandbox, old, new):
    """Yields a `Site` that runs `old`. Afterwards, `new` restores its first and last backup."""
    key = sandbox.write("key", f"{1:064}\n")
    backup = [f"--backup-url=file://{sandbox.path}/bucket", f"--backup-key-file={key}"]
    flags = [*SERVER_FLAGS, f"--snapshot-count={SNAPSHOT_COUNT}", "--snapshot-catchup-entries=50"]
    cluster = Cluster(sandbox, 3, *flags, command=[*old, "serve"], zookeeper=True).start()
    enable_authentication(cluster)
    # The backup has the first tenant in its snapshot, and the second in its log.
    tenants = Tenants()
    tenants.add(cluster.members[0])
    cluster.kill()
    cluster.flags += [*backup, "--backup-interval=500ms"]
    cluster.start()
    eventually("the backup begins", lambda: "has uploaded a snapshot" in cluster.logs())
    tenants.add(cluster.members[0])
    with zookeeper_client(cluster.connect_string) as client:
        site = Site(cluster, tenants, client)
        with site.load():
            site.check()
            before = Backup(site, old, key, "before")
            yield site
        after = Backup(site, new, key, "after")
    cluster.kill()
    run(*new, "backup", "verify", *backup)
    _heading, *ranges = output(*new, "backup", "list", *backup).splitlines()
    assert len(ranges) == 1, "the backup has a gap"
    before.check_restore(new)
    after.check_restore(new)


class Site:
    """A cluster with its tenants and clients."""

    def __init__(self, cluster, tenants, zookeeper):
        self.cluster = cluster
        self.tenants = tenants
        # The commands of the members that have caught up by a snapshot.
        self.snapshot_receivers = []
        self.clients = EtcdClients(cluster)
        self.session = ZooKeeperSession(zookeeper)

    @contextlib.contextmanager
    def load(self):
        with contextlib.ExitStack() as threads:
            threads.enter_context(repeating(self.clients.write, interval=0.05))
            threads.enter_context(repeating(self.session.write, interval=0.2))
            for member in self.cluster.members * 2:
                load = functools.partial(generate_load, member)
                threads.enter_context(repeating(load, interval=0.1))
            # A member without a leader refuses a new watch, and etcdctl would exit.
            self.clients.watch.wait_for_log("count/")
            yield

    def replace(self, members, tenure):
        """Restarts one member after the other with the command `tenure`, and checks each step."""
        for member in members:
            member.stop()
            member.command = [*tenure, "serve"]
            # If possible, the member catches up from another version, and then leads that version.
            for other in self.cluster.running():
                if other.command != member.command:
                    self._transfer_leadership(other)
                    break
            self._outrun_the_log()
            self.cluster.start()
            self._transfer_leadership(member)
            self.tenants.add(member)
            self.check()
            if "installed snapshot" in member.log():
                self.snapshot_receivers.append(tenure)

    def check(self):
        self.tenants.check(self.cluster)
        self.clients.check()
        self.session.check()
        revision = put(self.cluster, "step", "")
        command = ["endpoint", "hashkv", f"--rev={revision}", "--command-timeout=1m"]
        hashes = [row.split(",")[1] for row in etcdctl(self.cluster, *command).splitlines()]
        assert hashes == [hashes[0]] * 3
        # The members compare the hashes of their whole state themselves, and would raise an alarm.
        assert etcdctl(self.cluster, "alarm", "list") == ""

    def _outrun_the_log(self):
        """Waits until a stopped member is so far behind that it needs a snapshot."""
        # A leader keeps its log for a silent follower for three election timeouts.
        time.sleep(4)
        target = put(self.cluster, "step", "") + 2 * SNAPSHOT_COUNT
        eventually(
            "the load is written", lambda: put(self.cluster, "step", "") > target, interval=1
        )

    def _transfer_leadership(self, member):
        def transfer():
            [status] = json.loads(member.ctl("endpoint", "status", "-w", "json"))
            member_id = status["Status"]["header"]["member_id"]
            self.cluster.leader().ctl("move-leader", f"{member_id:x}")

        retried(f"{member.name} leads", transfer)


class Backup:
    """A copy of the continuous backup as it is now, and the state that a restore must give."""

    def __init__(self, site, tenure, key, name):
        self.sandbox = site.cluster.sandbox
        self.name = name
        self.tenants = site.tenants.copy()
        self.queue = set(site.session.acknowledged)
        self.revision = put(site.cluster, "backup", name)
        keys = ["get", "--prefix", "count/", "--keys-only", f"--rev={self.revision}"]
        self.keys = set(etcdctl(site.cluster, *keys).split())
        bucket = self.sandbox.path / f"bucket-{name}"
        self.flags = [f"--backup-url=file://{bucket}", f"--backup-key-file={key}"]
        self.flags.append(f"--to={self.revision}")

        def copy():
            shutil.rmtree(bucket, ignore_errors=True)
            shutil.copytree(self.sandbox.path / "bucket", bucket)
            run(*tenure, "backup", "restore", *self.flags, f"--output={bucket}.db")

        retried("the backup has the revision", copy)

    def check_restore(self, tenure):
        """Restores the copy into a new cluster of `tenure`, and compares that cluster's state."""
        options = {"command": [*tenure, "serve"], "zookeeper": True, "prefix": self.name}
        cluster = Cluster(self.sandbox, 3, *SERVER_FLAGS, **options)
        cluster.client_flags.append(AS_ROOT)
        for member in cluster.members:
            run(*tenure, "backup", "restore", *self.flags, *member.identity())
        cluster.start()
        self.tenants.check(cluster)
        assert counted_keys(cluster) == self.keys
        assert etcdctl(cluster, "get", "backup", "--print-value-only") == self.name
        with zookeeper_client(cluster.connect_string) as client:
            assert self.queue <= set(retried("a list", lambda: client.get_children("/queue")))
        cluster.kill()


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
