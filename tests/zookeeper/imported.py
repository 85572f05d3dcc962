"""Fills ZooKeeper with all kinds of znodes, or prints a server's tree, for the import test.

Usage: imported.py fill|dump SERVER
"""

import random
import sys

from wire import *

session = Session(sys.argv[2])
session.call(AUTH, 0, "digest", "u:p")


def fill():
    """Sends random writes, pipelined so that they continue while ZooKeeper writes snapshots."""
    draw, others = random.Random(1), [Session(sys.argv[2]) for _ in range(3)]
    path = lambda: "/i" + "".join(f"/{draw.randrange(12)}" for _ in range(draw.randint(1, 3)))
    acl = lambda: draw.choice([OPEN, OPEN + [(draw.randrange(32), "ip", f"10.0.0.{draw.randrange(99)}")], [(31, "auth", "")]])
    data = lambda: draw.choice([None, b"", draw.randbytes(draw.randrange(2000))])
    writes = [
        lambda: (CREATE, path(), data(), acl(), draw.choice([0, 0, 0, 0, 0, 1, 2])),
        lambda: (CREATE_CONTAINER, path(), data(), OPEN, 4),
        lambda: (CREATE_TTL, path(), data(), OPEN, 5, Long(3600000)),
        lambda: (SET_DATA, path(), data(), -1),
        lambda: (DELETE, path(), -1),
        lambda: multi(MULTI, [draw.choice(writes[:5])(), (CHECK, "/i", -1), draw.choice(writes[:5])()]),
        lambda: (SET_ACL, path(), acl(), -1),
    ]
    session.call(CREATE, "/i", bytes(1048000), OPEN, 0)
    for round in range(100):
        others[round % 3].send(*[draw.choice(writes)() for _ in range(50)], *[(CLOSE,)] * (round >= 97))
        session.exchange(*[draw.choice(writes)() for _ in range(100)])
    for other in others:
        while other.receive()[0] != CLOSE:
            pass


def dump(path):
    children, stat = session.call(GET_CHILDREN2, path, False)
    print(path, stat, session.call(GET_ACL, path)[0], session.call(GET_DATA, path, False)[0])
    for name in children:
        if name != b"zookeeper":
            dump(path.rstrip("/") + "/" + name.decode())


fill() if sys.argv[1] == "fill" else dump("/")
