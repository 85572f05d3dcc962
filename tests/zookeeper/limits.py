"""Tests requests and responses as large as ZooKeeper allows with a jute.maxbuffer of MAX_BYTES.

Usage: limits.py fill|check SERVER MAX_BYTES
"""

import sys

from wire import *

action, server, max_bytes = sys.argv[1], sys.argv[2], int(sys.argv[3])
session = Session(server, wait_s=120)
LONG_PATH, DATA = "/" + "p" * (max_bytes // 2), b"d" * (max_bytes - 100)
NAMES = [f"{number:05}".ljust(10_000, "n").encode() for number in range(7_300)]


def acl(count):
    """Returns an ACL of `count` entries. Only the last matches, so each check reads them all."""
    return [(31, "digest", f"user{number}:hash") for number in range(count - 1)] + OPEN


def succeeds(requests):
    for at in range(0, len(requests), 100):
        assert all(error == 0 for _, _, error, _ in session.exchange(*requests[at : at + 100]))


def transact(ops):
    results = session.call(*multi(MULTI, ops))
    assert len(results) == len(ops) and all(opcode != -1 for opcode, _, _ in results), results[:3]


def path():
    session.call(CREATE, "/" + "d" * 4_309, b"", OPEN, 0)
    session.call(CREATE, LONG_PATH, b"", OPEN, 0)


def data():
    session.call(CREATE, "/data", DATA, OPEN, 0)


def acls():
    session.call(CREATE, "/151", b"", acl(151), 0)
    session.call(CREATE, "/acl", b"", acl(20_000), 0)


def multis():
    paths = [f"/151/{number}" for number in range(12_000)]
    session.exchange((CREATE, "/151", b"", OPEN, 0))
    transact([(CREATE, path, None, OPEN, 0) for path in paths])
    transact([(DELETE, path, -1) for path in paths])


def identities():
    other = Session(server)
    for number in range(200):
        other.call(AUTH, 0, "digest", f"{'u' * (2_000 if number == 0 else 1)}{number}:password")
    other.call(CREATE, "/own", b"", [(31, "auth", "")], 1)
    assert len(other.call(GET_ACL, "/own")[0]) == 200


def lists():
    session.call(CREATE, "/list", b"", OPEN, 0)
    succeeds([(CREATE, b"/list/" + name, b"", OPEN, int(number % 50 == 0)) for number, name in enumerate(NAMES)])
    names, stat = session.call(GET_CHILDREN2, "/list", False)
    assert names == NAMES and stat["children"] == len(NAMES)
    assert session.call(GET_EPHEMERALS, "/list/0") == [[b"/list/" + name for name in NAMES[::50]]]


def multi_read():
    session.call(CREATE, "/few", b"", OPEN, 0)
    succeeds([(CREATE, b"/few/" + name, name, OPEN, 0) for name in NAMES[:90]])
    reads = [(GET_DATA, "/none", False), (GET_CHILDREN, "/few", False), *[(GET_DATA, b"/few/" + name, False) for name in NAMES[:90]]]
    frames = session.exchange(multi(MULTI_READ, reads), (PING,))
    missing, children, *nodes = [result[2] for result in frames[0][3]]
    assert (missing, children, [data for data, _ in nodes], frames[1][0]) == (-101, [NAMES[:90]], NAMES[:90], PING)


def stored():
    session.call(SYNC, "/")
    assert session.call(GET_DATA, "/data", False)[0] == DATA
    assert LONG_PATH[1:].encode() in session.call(GET_CHILDREN, "/", False)[0]
    assert len(session.call(GET_ACL, "/acl")[0]) == 20_000


failed = []
for case in [path, data, acls, multis, identities, lists, multi_read, stored] if action == "fill" else [stored]:
    try:
        case()
    except (AssertionError, ConnectionError) as error:
        failed.append(f"{case.__name__}: …{repr(error)[-60:]}")
        session = Session(server)
if failed:
    sys.exit("FAILED: " + "\n        ".join(failed))
