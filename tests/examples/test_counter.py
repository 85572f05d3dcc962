"""The examples' write that is safe to retry, while leaders are killed and responses are lost."""

import json
import subprocess
import time

import pytest

from tests.clients import libraries
from tests.examples.builds import LANGUAGES, example
from tests.examples.proxy import addresses, proxies_for
from tests.harness.cluster import Cluster
from tests.harness.processes import output, run
from tests.harness.waiting import eventually

# An example blocks when the pipe of its output is full, about 800 counts ahead of the reader. So it
# cannot finish while a member restarts, however fast it is.
PIPE = {"stdout": subprocess.PIPE, "bufsize": 0, "pipesize": 4096}
# In each round of counts, the leader is killed at the first of these, and restarts at the second.
ROUND, KILL_AT, RESTART_AT = 2000, 1000, 1900


@pytest.fixture
def times(quick):
    return ROUND if quick else 10_000


def counter(cluster):
    return json.loads(cluster.ctl("get", "counter", "--write-out=json"))["kvs"][0]["version"]


def stands_still(cluster, seconds):
    before = counter(cluster)
    time.sleep(seconds)
    return counter(cluster) == before


def count_through_faults(cluster, language, command, times, seed):
    """Returns the counts that the example has printed, in ascending order."""
    proxies = proxies_for(language, cluster.members, seed)
    program = cluster.sandbox.start("example", *command, addresses(proxies), "count", times, **PIPE)
    counts = []
    with program.popen.stdout as lines:
        for line in lines:
            counts.append(int(line))
            if len(counts) % ROUND == KILL_AT:
                cluster.leader().kill()
                program.check_running()
            elif len(counts) % ROUND == RESTART_AT:
                cluster.start()
    program.finish()
    assert any(proxy.has_dropped for proxy in proxies)
    print(f"{language}: {len(counts)} increments, and the counter is {counter(cluster)}")
    return sorted(counts)


@pytest.mark.parametrize("language", LANGUAGES)
def test_each_increment_counts_once(sandbox, language, times, seed):
    """The counter is exact, and each increment learns its own count, also from a replay."""
    command = example(language)
    cluster = Cluster(sandbox).start()
    counts = count_through_faults(cluster, language, command, times, seed)
    assert counter(cluster) == times
    assert counts == list(range(1, times + 1))


@pytest.mark.parametrize("language", LANGUAGES)
def test_without_its_key_it_counts_too_many(sandbox, language, times, seed):
    """The same faults make the same retries count twice, if they have no idempotency key."""
    command = example(language, with_key=False)
    cluster = Cluster(sandbox).start()
    counts = count_through_faults(cluster, language, command, times, seed)
    assert len(counts) == times
    assert counter(cluster) > times


@pytest.mark.control
@pytest.mark.parametrize("language", LANGUAGES)
def test_an_ignored_key_is_noticed(sandbox, language):
    """etcd executes the write without a confirmation, and the example fails without a retry."""
    command = example(language)
    cluster = Cluster(sandbox, 1, system="etcd").start()
    result = run(*command, cluster.addresses, "count", 1, check=False, timeout=120)
    assert result.returncode != 0
    assert "its idempotency key was not honoured" in result.stderr
    assert counter(cluster) == 1


@pytest.mark.parametrize("language", ["go", "java"])
def test_the_key_outlasts_a_login(sandbox, language):
    """A write whose token has expired is sent again with its key, and is confirmed."""
    command = example(language)
    cluster = Cluster(sandbox, 1, "--auth-token-ttl=2", "--bcrypt-cost=4").start()
    cluster.ctl("user", "add", "root:secret")
    cluster.ctl("user", "grant-role", "root", "root")
    cluster.ctl("auth", "enable")
    cluster.client_flags.append("--user=root:secret")
    env = {"ETCD_USER": "root", "ETCD_PASSWORD": "secret"}
    program = sandbox.start("example", *command, cluster.addresses, "count", ROUND, env=env, **PIPE)
    with program.popen.stdout as lines:
        counts = [int(lines.readline())]
        # The example stops when the pipe is full, and its unused token then expires.
        eventually("the counter stands still for 5 s", lambda: stands_still(cluster, 5))
        counts += map(int, lines)
    program.finish()
    assert sorted(counts) == list(range(1, ROUND + 1))
    metrics = cluster.members[0].metrics()
    assert any(metrics[name] for name in metrics if "Unauthenticated" in name and "Put" in name)


def test_aetcd_sends_a_key_through_its_stub(sandbox):
    """The way that the page describes for aetcd, whose own methods take no headers."""
    script = """
import asyncio, sys, aetcd

async def main():
    async with aetcd.Client(*sys.argv[1].split(":")) as client:
        for _ in range(2):
            metadata = [*(client.metadata or ()), ("idempotency-key", "one")]
            call = client.kvstub.Put(aetcd.rpc.PutRequest(key=b"counter"), metadata=metadata)
            await call
            print((await call.initial_metadata())["tenure-execution"])

asyncio.run(main())
"""
    python, _ = libraries.python()
    cluster = Cluster(sandbox, 1).start()
    assert output(python, "-c", script, cluster.addresses).split() == ["first", "replay"]
    assert counter(cluster) == 1
