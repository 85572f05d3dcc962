"""Requests and responses as large as ZooKeeper allows with a jute.maxbuffer of 16 MiB."""

import pytest

from tests.harness.cluster import Cluster
from tests.harness.waiting import eventually
from tests.zookeeper import wire
from tests.zookeeper.tools import reference_server, save_and_restore

MAX_BYTES = 16 << 20
PATH_BYTES = MAX_BYTES // 2
DATA_BYTES = MAX_BYTES - 100


def start_tenure(sandbox):
    flags = [f"--zookeeper-max-request-bytes={MAX_BYTES}", "--snapshot-count=50"]
    # A case saves a snapshot of znodes with ACLs, without a login.
    flags.append("--zookeeper-expose-znodes")
    return Cluster(sandbox, 3, *flags, zookeeper=True).start()


def connect(server):
    return wire.Session(server.zookeeper_address, wait_s=120)


def long_acl(count):
    """Returns an ACL of `count` entries. Only the last matches, so each check reads them all."""
    return [(wire.ALL, "digest", f"user{number}:hash") for number in range(count - 1)] + wire.OPEN


def long_names(count):
    return [f"{number:05}".ljust(10_000, "n").encode() for number in range(count)]


def assert_same(found, expected):
    """Asserts equality, without the diff that pytest would compute of many megabytes."""
    if found != expected:
        raise AssertionError(f"{found!r:.200} is not {expected!r:.200}")


def send_all(session, requests):
    for start in range(0, len(requests), 100):
        assert {frame.error for frame in session.exchange(*requests[start : start + 100])} == {0}


def transact(session, operations):
    results = session.call(*wire.multi(wire.MULTI, operations))
    assert len(results) == len(operations)
    assert all(opcode != -1 for opcode, _, _ in results), results[:3]


def large_znodes(session):
    session.create("/" + "d" * 4_309)
    session.create("/" + "p" * PATH_BYTES)
    session.create("/data", b"d" * DATA_BYTES)
    session.create("/acl", acl=long_acl(20_000))
    check_large_znodes(session)


def check_large_znodes(session):
    session.call(wire.SYNC, "/")
    [names] = session.call(wire.GET_CHILDREN, "/", False)
    assert_same(max(names, key=len), b"p" * PATH_BYTES)
    assert_same(session.call(wire.GET_DATA, "/data", False)[0], b"d" * DATA_BYTES)
    assert len(session.call(wire.GET_ACL, "/acl")[0]) == 20_000


def long_multis(session):
    session.create("/151", acl=long_acl(151))
    paths = [f"/151/{number}" for number in range(12_000)]
    transact(session, [(wire.CREATE, path, None, wire.OPEN, wire.PERSISTENT) for path in paths])
    transact(session, [(wire.DELETE, path, -1) for path in paths])


def many_identities(session):
    for user in ["u" * 2_000 + "0", *(f"u{number}" for number in range(1, 200))]:
        session.call(wire.AUTH, 0, "digest", f"{user}:password")
    session.create("/own", acl=wire.CREATOR_ONLY, mode=wire.EPHEMERAL)
    assert len(session.call(wire.GET_ACL, "/own")[0]) == 200


def long_lists(session):
    names = long_names(7_300)
    paths = [b"/list/" + name for name in names]
    ephemerals = paths[::50]
    modes = dict.fromkeys(paths, wire.PERSISTENT) | dict.fromkeys(ephemerals, wire.EPHEMERAL)
    session.create("/list")
    send_all(session, [(wire.CREATE, path, b"", wire.OPEN, modes[path]) for path in paths])
    children, stat = session.call(wire.GET_CHILDREN2, "/list", False)
    assert_same(children, names)
    assert stat["children"] == len(names)
    assert_same(session.call(wire.GET_EPHEMERALS, "/list/0"), [ephemerals])


def large_multi_read(session):
    names = long_names(90)
    session.create("/few")
    creates = [(wire.CREATE, b"/few/" + name, name, wire.OPEN, wire.PERSISTENT) for name in names]
    send_all(session, creates)
    reads = [(wire.GET_DATA, "/none", False), (wire.GET_CHILDREN, "/few", False)]
    reads += [(wire.GET_DATA, b"/few/" + name, False) for name in names]
    response, ping = session.exchange(wire.multi(wire.MULTI_READ, reads), (wire.PING,))
    missing, children, *znodes = [result for _, _, result in response.body]
    assert missing == wire.NO_NODE
    assert_same(children, [names])
    assert_same([data for data, _ in znodes], names)
    assert ping.opcode == wire.PING
    # Tenure serves this many reads on another thread.
    reads = [(wire.GET_DATA, "/none", False), (wire.GET_DATA, b"/few/" + names[0], False)]
    [response] = session.exchange(wire.multi(wire.MULTI_READ, reads + reads[:1] * 2000))
    missing, (data, _), *others = [result for _, _, result in response.body]
    assert (missing, data, others) == (wire.NO_NODE, names[0], [wire.NO_NODE] * 2000)


WORKLOADS = [large_znodes, long_multis, many_identities, long_lists, large_multi_read]


@pytest.mark.parametrize("workload", WORKLOADS)
def test_large_requests_are_served(sandbox, zookeeper_system, workload):
    """Tenure accepts what ZooKeeper accepts, even at a follower that has to forward it."""
    if zookeeper_system == "tenure":
        server = start_tenure(sandbox).followers()[0]
    else:
        [server] = reference_server(sandbox, f"-Djute.maxbuffer={MAX_BYTES}").start().members
    workload(connect(server))


def test_large_znodes_survive_a_restart_and_a_restore(sandbox):
    """A member with the default limit also serves the restored znodes."""
    cluster = start_tenure(sandbox)
    for workload in WORKLOADS:
        workload(connect(cluster.followers()[0]))
    check_large_znodes(connect(cluster.followers()[0]))
    cluster.kill()
    member = cluster.start().members[2]
    check_large_znodes(eventually("the member accepts a session", lambda: connect(member)))
    check_large_znodes(connect(save_and_restore(member).members[0]))
