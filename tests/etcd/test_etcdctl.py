"""Compares the output of the commands in scripts.py with that of etcdctl and etcd."""

import difflib
import functools

import pytest

from tests.etcd.scripts import SCRIPTS
from tests.etcd.transcript import Recorder
from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.debian import unpacked
from tests.harness.waiting import eventually


@pytest.fixture(scope="module")
def record(module_sandbox):
    """A function that runs a script against a new cluster, and returns the transcript's lines."""
    recorder = Recorder(module_sandbox)

    @functools.cache
    def record(script, system, client):
        with recorder.transcript(system, client) as transcript:
            script(transcript)
            return transcript.lines()

    return record


def assert_same(of_etcd, of_tenure):
    differences = "\n".join(difflib.unified_diff(of_etcd, of_tenure, "etcd", "Tenure", lineterm=""))
    assert not differences, differences


@pytest.mark.parametrize("script", SCRIPTS)
@pytest.mark.parametrize("release", ["reference", "debian"])
def test_etcdctl_prints_the_same_as_with_etcd(record, release, script):
    """The reference etcdctl, and Debian's older one, print the same with Tenure as with etcd."""
    etcdctl = unpacked("etcd-client") / "etcdctl" if release == "debian" else programs.etcdctl()
    assert_same(record(script, "etcd", etcdctl), record(script, "tenure", etcdctl))


@pytest.mark.parametrize("script", SCRIPTS)
def test_client_commands_print_the_same_as_etcdctl(record, script):
    """The client commands of `tenure` print the same as etcdctl does with etcd."""
    expected = record(script, "etcd", programs.etcdctl())
    assert_same(expected, record(script, "tenure", programs.tenure()))


def test_a_waiting_lock_keeps_its_position_at_etcd(sandbox):
    """`tenure lock` keeps its position in the queue during a long wait at etcd.

    etcd closes a connection that pings too often, after which the command would queue again, at a
    later revision.
    """
    cluster = Cluster(sandbox, 1, system="etcd").start()
    lock = [programs.tenure(), "--endpoints", cluster.addresses, "lock", "l"]
    holder = sandbox.start("holder", *lock, "sleep", 12)
    eventually("the lock is held", lambda: cluster.ctl("get", "--prefix", "l/"))
    waiter = sandbox.start("waiter", *lock, "printenv", "ETCD_LOCK_REV")
    assert waiter.finish(120) == "3\n"
    holder.finish(120)
