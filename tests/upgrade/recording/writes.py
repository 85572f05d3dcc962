"""The writes of a recording. Each round writes every kind of state."""

import random

from tests.upgrade.recording import migration
from tests.upgrade.recording.members import ROOT_PASSWORD, Json, Member, encoded
from tests.upgrade.recording.report import log_in, write_once
from tests.zookeeper import wire

LEASE_SECONDS = 1_000_000


def enable_authentication(member: Member) -> Json:
    """Creates the user root, and returns the first content of `clients.json`."""
    steps: list[tuple[str, Json]] = [
        ("user/add", {"name": "root", "password": ROOT_PASSWORD}),
        ("role/add", {"name": "root"}),
        ("user/grant", {"user": "root", "role": "root"}),
        ("enable", {}),
    ]
    for path, body in steps:
        response = member.post(f"auth/{path}", body, {})
        assert "error" not in response, response
    sessions = {f"{id:#x}": migration.password(id).hex() for id in migration.SESSIONS}
    return {"passwords": {"root": ROOT_PASSWORD}, "writes": [], "sessions": sessions}


def write_round(member: Member, clients: Json, number: int) -> None:
    """Writes the state of one tenant, and adds what its clients know to `clients`."""
    name = f"tenant{number}"
    _write_user(member, clients, name)
    member.ctl("quota", "set", f"/{name}/", f"--keys={100 + number}", f"--bytes={number}MB")
    member.ctl("quota", "set-rate", name, f"--writes={1000 + number}", f"--bytes={number}0MB")
    _write_keys(member, name, number)
    _write_exactly_once(member, clients, name, number)
    _write_znodes(member, clients, name)
    _resume_session(member, clients, number)


def _write_user(member: Member, clients: Json, name: str) -> None:
    clients["passwords"][name] = f"password of {name}"
    member.call("auth/user/add", name=name, password="replaced")
    member.call("auth/user/changepw", name=name, password=clients["passwords"][name])
    member.call("auth/user/add", name=f"{name}-certificate", options={"no_password": True})
    member.call("auth/role/add", name=name)
    for kind, key, end in [
        ("READWRITE", f"/{name}/", f"/{name}0"),
        ("READ", "/shared", ""),
        ("WRITE", "/z", "\0"),
    ]:
        permission = {"permType": kind, "key": encoded(key), "range_end": encoded(end)}
        member.call("auth/role/grant", name=name, perm=permission)
    member.call("auth/user/grant", user=name, role=name)


def _write_keys(member: Member, name: str, number: int) -> None:
    def pair(key: str, value: str | bytes) -> Json:
        return {"key": encoded(f"/{name}/{key}"), "value": encoded(value)}

    member.call("kv/put", **pair("history", "compacted"))
    member.call("kv/put", **pair("forgotten", "compacted"))
    member.call("kv/deleterange", key=encoded(f"/{name}/forgotten"))
    response = member.call("kv/put", **pair("history", "oldest"))
    # The second compaction leaves most of the first round's history.
    first_revision = int(response["header"]["revision"])
    member.call("kv/compaction", revision=first_revision if number == 1 else 6, physical=True)
    for version in range(3):
        member.call("kv/put", **pair("history", f"version {version}"))
        member.call("kv/put", key=encoded("/shared"), value=encoded(f"{name} {version}"))
    member.call("kv/deleterange", key=encoded(f"/{name}/history"))
    member.call("kv/put", **pair("history", "created again"))
    # Value files compress the first two, and store the third as it is.
    member.call("kv/put", **pair("large", " ".join(map(str, range(number, 1_000)))))
    member.call("kv/put", **pair("large", f"{name} " * 4_000))
    member.call("kv/put", **pair("random", random.Random(number).randbytes(3_000)))
    puts = [{"request_put": it} for it in (pair("b", ""), pair("a\xff", b"\0\xff"))]
    member.call("kv/txn", success=puts)
    kept, revoked = (member.call("lease/grant", TTL=LEASE_SECONDS + number)["ID"] for _ in range(2))
    member.call("kv/put", **pair("leased", "kept"), lease=kept)
    member.call("kv/put", **pair("revoked", "deleted"), lease=revoked)
    member.call("lease/revoke", ID=revoked)


def _write_exactly_once(member: Member, clients: Json, name: str, number: int) -> None:
    headers = member.login(name, clients["passwords"][name])
    session = int(member.post("lease/grant", {"TTL": LEASE_SECONDS}, headers)["ID"])
    key = encoded(f"/{name}/once")
    put = {"key": key, "value": encoded("once"), "prev_kv": True}
    requests: list[tuple[str, str, Json]] = [
        (name, "kv/put", put),
        (name, "kv/txn", {"success": [{"request_put": put}, {"request_range": {"key": key}}]}),
        (name, "kv/deleterange", {"key": key, "prev_kv": True}),
        (name, "lease/grant", {"ID": number, "TTL": LEASE_SECONDS}),
        # An error is stored too.
        (name, "kv/put", put | {"lease": 404}),
        # This response is too long to be stored.
        (name, "kv/put", put | {"key": encoded(f"/{name}/large")}),
        # The session belongs to the tenant, so this is refused.
        ("root", "kv/put", put),
    ]
    for serial, (user, path, body) in enumerate(requests, 1):
        write = {"user": user, "session": session, "serial": serial, "path": path, "body": body}
        response = write_once(member, clients, write)
        assert ("error" in response) == (user == "root" or "lease" in body), response
        clients["writes"].append(write)
    # If its key were forgotten, this write would fail, and change nothing else.
    grant = {"ID": 100 + number, "TTL": LEASE_SECONDS}
    write = {"user": name, "key": f"grant {number}", "path": "lease/grant", "body": grant}
    assert "error" not in write_once(member, clients, write)
    clients["writes"].append(write)


def _write_znodes(member: Member, clients: Json, name: str) -> None:
    session = member.connect()
    log_in(session, f"{name}:password")
    root = f"/{name}"
    session.create(root, name.encode(), [*wire.CREATOR_ONLY, (1, "world", "anyone")])
    session.create(f"{root}/null", None)
    session.create(f"{root}/changed", b"old")
    session.call(wire.SET_DATA, f"{root}/changed", b"\0\xff", 0)
    session.call(wire.SET_ACL, f"{root}/changed", [(3, "ip", "10.1.0.0/16")], 0)
    session.create(f"{root}/deleted")
    session.call(wire.DELETE, f"{root}/deleted", 0)
    session.create(f"{root}/item-", mode=wire.SEQUENTIAL)
    session.call(wire.CREATE_CONTAINER, f"{root}/locks", b"", wire.OPEN, wire.CONTAINER)
    session.create(f"{root}/locks/lock-", b"held", wire.CREATOR_ONLY, wire.EPHEMERAL_SEQUENTIAL)
    ttl_ms = wire.Long(1000 * LEASE_SECONDS)
    session.call(wire.CREATE_TTL, f"{root}/ttl", b"", wire.OPEN, wire.WITH_TTL, ttl_ms)
    # These are the znodes that zkCli's `setquota -N 50` creates.
    limits = b"count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=50"
    session.create(f"/zookeeper/quota{root}")
    session.create(f"/zookeeper/quota{root}/zookeeper_limits", limits)
    session.create(f"/zookeeper/quota{root}/zookeeper_stats", b"count=0,bytes=0")
    clients["sessions"][f"{session.id:#x}"] = session.password.hex()
    session.disconnect()


def _resume_session(member: Member, clients: Json, number: int) -> None:
    session_id = migration.SESSIONS[number - 1]
    session = member.connect(session_id, migration.password(session_id))
    assert session.timeout_ms, "an imported session can be resumed"
    if number == 1:
        session.create("/resumed", mode=wire.EPHEMERAL)
    clients["sessions"][f"{session.id:#x}"] = session.password.hex()
    session.disconnect()
