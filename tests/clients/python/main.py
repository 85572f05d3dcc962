"""Tests aetcd, a Python client of etcd, against a cluster whose leader is killed repeatedly.

aetcd leaves three tasks to its users, which this program implements: resuming a watch after an
error, renewing a lease periodically, and elections.
"""

import asyncio
import contextlib
import os
import pathlib
import sys
import time

import aetcd
import grpc

WRITERS = 8
# The number of writes per writer, and of lock acquisitions per contender, before the leader is
# killed and again afterwards.
ROUNDS = 50
TTL = 5

ENDPOINTS = sys.argv[1].split(",")
CA = os.environ.get("SUITE_CA")


def secure_channel(target, options):
    credentials = grpc.ssl_channel_credentials(pathlib.Path(CA).read_bytes())
    # With a list of addresses, gRPC needs the name to verify the server's certificate against.
    return grpc.aio.secure_channel(
        target, credentials, [*options, ("grpc.ssl_target_name_override", "127.0.0.1")]
    )


def connect(*endpoints, policy="round_robin"):
    # aetcd takes only one host and port, but passes them on to gRPC, which accepts a list of
    # addresses.
    host, port = ("ipv4:" + ",".join(endpoints)).rsplit(":", 1)
    options = {"grpc.lb_policy_name": policy}
    user = (
        {"username": os.environ["SUITE_USER"], "password": os.environ["SUITE_PASSWORD"]}
        if CA
        else {}
    )
    return aetcd.Client(host, int(port), options=options, **user)


async def kill_leader():
    """Has the driver kill and restart the leader, and waits until that is done.

    The restarted member may not serve requests yet.
    """
    print("kill", flush=True)
    answer = await asyncio.to_thread(sys.stdin.readline)
    assert answer == "killed\n", answer


async def retry(operation, *arguments, **options):
    """Repeats an operation for as long as its connection fails, as after a leader kill.

    The operation must be safe to repeat.
    """
    while True:
        try:
            return await operation(*arguments, **options)
        except aetcd.ConnectionFailedError:
            await asyncio.sleep(0.01)


async def check_keys(client):
    first = await client.put(b"keys/a", b"1")
    second = await client.put(b"keys/a", b"2", prev_kv=True)
    assert second.prev_kv.value == b"1" and second.header.revision == first.header.revision + 1, (
        second
    )

    of = client.transactions
    succeeded, answers = await client.transaction(
        compare=[of.value(b"keys/a") == b"2", of.version(b"keys/b") == 0],
        success=[of.put(b"keys/b", b"3"), of.get(b"keys/b")],
        failure=[of.get(b"keys/a")],
    )
    assert succeeded and answers[1][0][0] == b"3", answers

    found = await client.get_prefix(b"keys/", sort_order="descend")
    assert [(each.key, each.value) for each in found] == [(b"keys/b", b"3"), (b"keys/a", b"2")], (
        found
    )
    assert (await client.delete(b"keys/a", prev_kv=True)).prev_kv.value == b"2"
    assert (await client.delete_prefix(b"keys/")).deleted == 1
    assert await client.get(b"keys/a") is None


async def write_once(client, key, value=b"", lease=None):
    """Creates a key unless it exists, and returns whether it was created.

    After an error the outcome is unknown.
    """
    of = client.transactions
    return (
        await client.transaction(
            compare=[of.create(key) == 0], success=[of.put(key, value, lease)], failure=[]
        )
    )[0]


async def events_of(client, prefix, revision):
    """Yields all events of a prefix from a revision on, resuming after connection errors."""
    while True:
        try:
            async for event in await client.watch_prefix(prefix, start_revision=revision):
                yield event
                revision = event.kv.mod_revision + 1
        except aetcd.ConnectionFailedError:
            await asyncio.sleep(0.01)


async def check_watches(client):
    """Checks that watchers see every change exactly once and in order while the leader is killed.

    There is one watcher per member, and one that may use any member. Returns the number of changes.
    """
    revision = (await client.put(b"start", b"")).header.revision
    written = [0] * WRITERS
    killed = None

    async def write(writer):
        nonlocal killed
        after = 0
        while after < ROUNDS:
            await retry(write_once, client, b"watch/%d/%d" % (writer, written[writer]))
            written[writer] += 1
            if writer == 0 and written[0] == ROUNDS:
                killed = asyncio.create_task(kill_leader())
            after += killed is not None and killed.done()

    async def watch(watcher):
        seen = [0] * WRITERS
        last = revision
        async with watcher:
            async for event in events_of(watcher, b"watch/", revision + 1):
                assert event.kv.mod_revision > last, (
                    f"revision {event.kv.mod_revision} after {last}"
                )
                last = event.kv.mod_revision
                if event.kv.key == b"watch/end":
                    break
                _, writer, number = event.kv.key.split(b"/")
                assert int(number) == seen[int(writer)], (
                    f"{event.kv.key} came when {seen[int(writer)]} was due"
                )
                seen[int(writer)] += 1
        assert seen == written, f"seen: {seen}, written: {written}"

    async with asyncio.TaskGroup() as watchers:
        for endpoints in [*([endpoint] for endpoint in ENDPOINTS), ENDPOINTS]:
            watchers.create_task(watch(connect(*endpoints)))
        async with asyncio.TaskGroup() as writers:
            for writer in range(WRITERS):
                writers.create_task(write(writer))
        await killed
        await retry(write_once, client, b"watch/end")
    return sum(written)


@contextlib.asynccontextmanager
async def kept_alive(lease):
    async def renew():
        while True:
            assert (await retry(lease.refresh)).TTL > 0, "a lease that was kept alive has ended"
            await asyncio.sleep(TTL / 3)

    renewing = asyncio.create_task(renew())
    yield
    renewing.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await renewing


async def check_leases(client):
    """Checks that a renewed lease survives a leader kill, and an unrenewed one expires.

    The unrenewed lease must last for its TTL. The renewed lease is the older one, so without its
    renewals it would expire first.
    """
    kept = await client.lease(TTL)
    began = time.monotonic()
    left = await client.lease(TTL)
    await client.put(b"lease/kept", b"", lease=kept)
    revision = (await client.put(b"lease/left", b"", lease=left)).header.revision
    events = events_of(client, b"lease/", revision + 1)
    async with kept_alive(kept):
        await kill_leader()
        event = await anext(events)
        assert (event.kind, event.kv.key) == ("DELETE", b"lease/left"), event
        assert time.monotonic() - began >= TTL, f"a lease ended after {time.monotonic() - began} s"
        assert list(await retry(kept.keys)) == [b"lease/kept"]
    await kept.revoke()
    event = await anext(events)
    assert (event.kind, event.kv.key) == ("DELETE", b"lease/kept"), event


async def acquire(lock):
    while True:
        try:
            assert await lock.acquire(timeout=None)
            return
        except aetcd.ConnectionFailedError:
            # The failed attempt may have acquired the lock nevertheless, with a lease that nothing
            # renews.
            await retry(lock.release)


async def check_lock(client):
    """Checks mutual exclusion between two contenders, and returns the number of acquisitions.

    One contender holds the lock while the cluster's leader is killed.
    """
    holders = turns = 0

    async def contend(contender):
        nonlocal holders, turns
        for each in range(2 * ROUNDS):
            lock = client.lock(b"lock", ttl=60)
            await acquire(lock)
            holders += 1
            assert holders == 1, "two hold the lock"
            assert await retry(lock.is_acquired)
            turns += 1
            if contender == 0 and each == ROUNDS:
                await kill_leader()
            assert holders == 1, "two hold the lock"
            holders -= 1
            await retry(lock.release)

    async with asyncio.TaskGroup() as contenders:
        contenders.create_task(contend(0))
        contenders.create_task(contend(1))
    assert turns == 4 * ROUNDS, turns
    return turns


async def campaign(client, name, lease):
    """Waits until the candidate has won the election, which it does by creating the key."""
    while True:
        await retry(write_once, client, b"election", name, lease)
        leader = await retry(client.get, b"election")
        if leader is None:
            continue
        if leader.value == name:
            return
        async for event in events_of(client, b"election", leader.mod_revision + 1):
            if event.kind == "DELETE":
                break


async def check_election(client):
    """Checks an election whose winner stops renewing its lease.

    The second candidate must take over when the lease expires, and not earlier.
    """
    first, second = await client.lease(TTL), await client.lease(TTL)
    async with kept_alive(second):
        async with kept_alive(first):
            await campaign(client, b"first", first)
            follower = asyncio.create_task(campaign(client, b"second", second))
            await kill_leader()
            assert (await retry(client.get, b"election")).value == b"first"
            assert not follower.done(), "there are two leaders"
        await follower
        assert (await client.get(b"election")).lease == second.id


async def check_expiry():
    """Checks that a watch and a lease survive each event that invalidates an auth token.

    The events are its expiry, a restart of all members, and a change of the user's roles. In this
    mode, each call of kill_leader triggers the next one. aetcd authenticates only once, so a failed
    operation is retried with a new client.
    """

    async def signed_in(operation):
        while True:
            try:
                async with connect(*ENDPOINTS) as client:
                    return await operation(client)
            except (aetcd.ClientError, grpc.RpcError):
                await asyncio.sleep(0.1)

    async def renew(client):
        while True:
            assert (await aetcd.Lease(lease.id, TTL, client).refresh()).TTL > 0, (
                "a lease that was kept alive has ended"
            )
            await asyncio.sleep(1)

    async def watch(client):
        nonlocal revision
        async for event in await client.watch_prefix(b"expiry/", start_revision=revision + 1):
            revision = event.kv.mod_revision
            events.put_nowait(event.kv.key)

    lease = await signed_in(lambda client: client.lease(TTL))
    revision = (
        await signed_in(lambda client: client.put(b"expiry/leased", b"", lease))
    ).header.revision
    events = asyncio.Queue()
    tasks = [asyncio.create_task(signed_in(operation)) for operation in (renew, watch)]
    for key in (b"expiry/0", b"expiry/1", b"expiry/2"):
        await kill_leader()
        await signed_in(lambda client, key=key: write_once(client, key))
        assert await events.get() == key
    await asyncio.sleep(TTL + 1)
    assert await signed_in(lambda client: client.get(b"expiry/leased")) and not any(
        task.done() for task in tasks
    )
    print("a watch and a lease through expiry, restarts and a new role: passed", flush=True)
    os._exit(0)


async def check_cut_off(client):
    """Checks that writes and a watch continue while each member in turn is cut off."""
    keys = asyncio.Queue()
    attempts = longest = 0

    async def watch():
        async for event in events_of(client, b"cut/", 1):
            keys.put_nowait(event.kv.key)

    async def put(key):
        nonlocal attempts
        attempts += 1
        await client.put(key, b"")

    watching = asyncio.create_task(watch())
    # A failed watch must fail the program, not leave it waiting for the next key.
    watching.add_done_callback(keys.put_nowait)
    for number in range(150):
        if number % 50 == 0:
            await kill_leader()
            assert await keys.get() == b"cut/first", watching
        began = time.monotonic()
        await retry(put, b"cut/%d" % number)
        longest = max(longest, time.monotonic() - began)
        assert await keys.get() == b"cut/%d" % number, watching
        await asyncio.sleep(0.1)
    assert longest < 3 and not watching.done(), longest
    print(
        f"150 puts in {attempts} attempts, the longest of {1000 * longest:.0f} ms, "
        "and a watch: passed",
        flush=True,
    )
    os._exit(0)


async def main():
    if "CUT_OFF" in os.environ:
        # The other languages cover round robin. This is gRPC's default.
        async with connect(*ENDPOINTS, policy="pick_first") as client:
            await check_cut_off(client)
    if "SUITE_EXPIRY" in os.environ:
        await check_expiry()
    async with connect(*ENDPOINTS) as client:
        await check_keys(client)
        changes = await check_watches(client)
        await check_leases(client)
        turns = await check_lock(client)
        await check_election(client)
    print(
        f"keys, {changes} changes seen by {len(ENDPOINTS) + 1} watchers, leases, "
        f"a lock held {turns} times, an election: passed"
    )


if CA:
    # aetcd 1.0.0 does not support TLS, so replace the function with which it opens all channels.
    aetcd.rpc.insecure_channel = secure_channel
asyncio.run(main())
