"""Quotas are set with zkCli, met with kazoo, and imported."""

import random
import re

from kazoo.exceptions import QuotaExceededError, ZookeeperError

from tests.harness.cluster import Cluster
from tests.zookeeper.tools import (
    assert_matches,
    import_files,
    kazoo_client,
    mntr,
    reference_server,
    zkcli,
)

EXCEEDED = QuotaExceededError.__name__
# The options -N and -B set hard limits on znodes and bytes, and -n sets a soft one.
SETUP = [
    *(f"create /{path}" for path in "count bytes both both/in soft full full/old gone".split()),
    "create /over 0123456789",
    "setquota -N 4 /count",
    "setquota -n 1 /count",
    "setquota -B 12 /bytes",
    "setquota -N 5 /both/in",
    "setquota -B 15 /both/in",
    "setquota -n 2 /soft",
    "setquota -B 5 /over",
    "setquota -N 2 /full",
    "setquota -N 1 /gone",
    "setquota -N 1 /both",
    "setquota -N 1 /full/old",
    "create /gone/refused",
    "delquota /gone",
    "create /gone/accepted",
    *(f"listquota /{path}" for path in "count both/in over full gone".split()),
]


def start_server(sandbox, system):
    """Starts servers that enforce quotas, and returns one of them."""
    if system == "zookeeper":
        return reference_server(sandbox, "-Dzookeeper.enforceQuota=true").start().members[0]
    return Cluster(sandbox, 3, "--zookeeper-enforce-quota", zookeeper=True).start().members[1]


def connect(server):
    return kazoo_client(server.zookeeper_address, timeout=40)


def set_quotas(server):
    """Returns the lines about quotas in zkCli's output."""
    text = zkcli(server.zookeeper_address, *SETUP, check=False)
    return [line for line in text.splitlines() if re.search("quota|count=", line, re.IGNORECASE)]


def attempt(call, *arguments):
    """Returns the path that a call has created, or "ok", or the name of its error."""
    try:
        result = call(*arguments)
    except ZookeeperError as error:
        return type(error).__name__
    return result if isinstance(result, str) else "ok"


def usage(client, path, watch=None):
    data, stat = client.get(f"/zookeeper/quota{path}/zookeeper_stats", watch)
    assert (stat.version, stat.mzxid, stat.dataLength) == (0, stat.czxid, len(data))
    return data.decode()


def random_write(draw, client, owner):
    """Returns the path and the result of a write, and the usage after it."""
    root = draw.choice(["/count", "/bytes", "/both/in", "/soft"])
    path = root + draw.choice(["", "/a", "/b", "/c", "/a/x"])
    data = draw.choice([None, b"", b"x", b"xxxx", b"x" * 9])
    writes = [
        lambda: client.create(path, data),
        lambda: owner.create(root + "/n", data, ephemeral=True, sequence=True),
        lambda: client.set(path, data, draw.choice([-1, -1, 7])),
        lambda: client.delete(path),
    ]
    [write] = draw.choices(writes, [3, 1, 2, 2])
    return f"{path} {attempt(write)} {usage(client, root)}"


def exercise(server):
    """Sets the quotas and writes against them. Returns the lines of a transcript."""
    lines = set_quotas(server)
    draw = random.Random(1)
    with connect(server) as client:
        usage(client, "/count", watch=lambda event: lines.append(str(event)))
        for _ in range(10):
            with connect(server) as owner:
                lines += [random_write(draw, client, owner) for _ in range(60)]
        # Above its limit, a subtree accepts the writes that add no bytes.
        lines.append(attempt(client.create, "/over/empty"))
        lines.append(attempt(client.set, "/over", b"9876543210"))
        lines.append(attempt(client.create, "/over/x", b"x"))
        client.delete("/soft", recursive=True)
        lines.append(f"without its znode: {usage(client, '/soft')}")
    metrics = sorted(f"{key} {value}" for key, value in mntr(server).items() if "_quota_" in key)
    assert metrics
    return lines + metrics


def free_space(server):
    """Returns the results of shrinking a znode above its limit, and replacing one at its limit."""
    with connect(server) as client:
        shrunk = attempt(client.set, "/over", b"12345678")
        multi = client.transaction()
        multi.delete("/full/old")
        multi.create("/full/new")
        _, replaced = multi.commit()
    return shrunk, replaced if isinstance(replaced, str) else type(replaced).__name__


def limits_and_usage(client):
    return {
        path: (client.get(f"/zookeeper/quota{path}/zookeeper_limits"), usage(client, path))
        for path in ("/count", "/bytes", "/both/in", "/soft", "/over", "/full")
    }


def test_quotas_are_enforced_as_by_zookeeper(sandbox):
    """zkCli's output, the results of 600 writes, the usage and the metrics are the same."""
    found = exercise(start_server(sandbox, "tenure"))
    assert found == exercise(start_server(sandbox, "zookeeper"))
    refusals = [f"{path}.* {EXCEEDED}" for path in ("/count", "/bytes", "/both")]
    assert_matches("\n".join(found), "exceeded.*/gone/refused", *refusals, "znode: count=0,bytes=0")


def test_only_tenure_accepts_writes_that_free_space(sandbox, zookeeper_system):
    """The servers differ as docs/reference/zookeeper.md says."""
    server = start_server(sandbox, zookeeper_system)
    set_quotas(server)
    expected = {"tenure": ("ok", "/full/new"), "zookeeper": (EXCEEDED, EXCEEDED)}
    assert free_space(server) == expected[zookeeper_system]


def test_quotas_are_imported(sandbox):
    """Limits and usage survive an import, and apply only with --zookeeper-enforce-quota."""
    server = start_server(sandbox, "zookeeper")
    exercise(server)
    free_space(server)
    with connect(server) as client:
        expected = limits_and_usage(client)
        assert attempt(client.create, "/full/more") == EXCEEDED
    server.kill()

    cluster = Cluster(sandbox, 1, zookeeper=True).start("--zookeeper-enforce-quota")
    report = import_files(cluster, server.ensemble)
    assert "10 bytes in /over exceed the hard limit of 5" in report
    with connect(cluster.members[0]) as client:
        assert limits_and_usage(client) == expected
        assert attempt(client.create, "/full/more") == EXCEEDED

    cluster.kill()
    cluster.start()
    with connect(cluster.members[0]) as client:
        assert limits_and_usage(client) == expected
        assert client.create("/full/more") == "/full/more"
