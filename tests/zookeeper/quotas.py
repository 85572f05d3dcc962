"""The client side of the test of quotas, with kazoo.

Usage: quotas.py random|differences|imported SERVER

`tests/zookeeper/run` sets the quotas with zkCli, and compares the output for ZooKeeper and Tenure.
"""

import random
import sys

from kazoo.client import KazooClient
from kazoo.exceptions import ZookeeperError


def connect():
    client = KazooClient(sys.argv[2], timeout=40)
    client.start(60)
    return client


def attempt(call, *arguments, **options):
    try:
        result = call(*arguments, **options)
        return result if isinstance(result, str) else "ok"
    except ZookeeperError as error:
        return type(error).__name__


def stats(path, watch=None):
    data, stat = client.get(f"/zookeeper/quota{path}/zookeeper_stats", watch)
    assert (stat.version, stat.mzxid, stat.dataLength) == (0, stat.czxid, len(data))
    return data.decode()


def random_writes():
    """Prints the result of each write, and the usage after it."""
    draw, owner = random.Random(1), connect()
    stats("/count", watch=print)
    for step in range(600):
        root = draw.choice(["/count", "/bytes", "/both/in", "/soft"])
        path, data = root + draw.choice(["", "/a", "/b", "/c", "/a/x"]), draw.choice([None, b"", b"x", b"xxxx", b"x" * 9])
        writes = [
            lambda: client.create(path, data),
            lambda: owner.create(root + "/n", data, ephemeral=True, sequence=True),
            lambda: client.set(path, data, draw.choice([-1, -1, 7])),
            lambda: client.delete(path),
        ]
        print(step, path, attempt(draw.choices(writes, [3, 1, 2, 2])[0]), stats(root))
        if step % 60 == 59:
            owner.stop()
            owner.start(60)
    owner.stop()
    # Above its limit, a subtree accepts the writes that add no bytes.
    print(attempt(client.create, "/over/empty"), attempt(client.set, "/over", b"9876543210"), attempt(client.create, "/over/x", b"x"))
    client.delete("/soft", recursive=True)
    print("without its znode:", stats("/soft"))


def differences():
    """Prints the results that docs/reference/zookeeper.md lists as different."""
    print("shrink:", attempt(client.set, "/over", b"12345678"))
    multi = client.transaction()
    multi.delete("/full/old")
    multi.create("/full/new")
    print("replace:", repr(multi.commit()[1]))


def imported():
    for path in "/count", "/bytes", "/both/in", "/soft", "/over", "/full":
        print(path, client.get(f"/zookeeper/quota{path}/zookeeper_limits"), stats(path))
    print(attempt(client.create, "/full/more"))


client = connect()
{"random": random_writes, "differences": differences, "imported": imported}[sys.argv[1]]()
client.stop()
