"""Commands of etcdctl whose output must be the same with etcd and with Tenure.

Each script gets a `Transcript` of an empty cluster of three members. To compare one more command,
add a line to a script.
"""

import json
import re

from tests.harness.waiting import eventually

SCRIPTS = []


def script(function):
    SCRIPTS.append(function)
    return function


def only_status(_output):
    return ""


def sorted_parts(text, separator="\n"):
    return "\n".join(sorted(re.split(separator, text)))


def without_log(output):
    return re.sub(r'(?m)^\{"level".*\n', "", output)


def lines_with_address(output):
    assert "127.0.0.1" in output
    return sum("127.0.0.1" in line for line in output.splitlines())


@script
def downgrades(ctl):
    ctl("endpoint status", only_status, at=ctl.all)
    ctl.each("""
        downgrade validate 3.6
        downgrade validate 3.6.9 -w json
        downgrade validate 3.5
        downgrade validate v3.6
        downgrade cancel
        downgrade validate 3.6 -w fields
        downgrade enable 3.5
    """)


@script
def keys(ctl):
    """Each step works on the keys and revisions that the earlier steps have left."""
    put_get_and_delete(ctl)
    transactions(ctl)
    history(ctl)
    every_member(ctl)


def put_get_and_delete(ctl):
    assert ctl("put a 1") == "OK\n"
    ctl.each("""
        put b 2
        put c 3 --prev-kv
        put c 33 --prev-kv
        put a/1 x
        put a/2 y
        put 'a key with spaces' 'and "quotes"'
    """)
    ctl.each_format("put c 333 --prev-kv")
    ctl("put piped", input=b"from stdin\n")
    ctl("put c --ignore-value")
    ctl("put nothing --ignore-value")
    for arguments in ("a", "nothing", "a --prefix", "a c", "'' --from-key --keys-only"):
        ctl.each_format(f"get {arguments}")
    ctl.each("""
        get '' --prefix --keys-only
        get a --prefix --print-value-only
        get '' --prefix --limit 2 -w json
        get '' --prefix --order descend --sort-by key --keys-only
        get '' --prefix --order ascend --sort-by value --print-value-only
        get '' --prefix --order descend --sort-by version --limit 1
        get '' --prefix --order descend --sort-by modify --limit 1
        get '' --prefix --order ascend --sort-by create --limit 1
        get c --rev 3
        get c --rev 4
        get c --rev 5 -w json
        get a --consistency s
        get 'a key with spaces' --hex
    """)
    ctl.each_format("del a/ --prefix --prev-kv")
    ctl.each_format("del nothing")


def transactions(ctl):
    def txn(compares, success, failure, flags=""):
        lines = [*compares, "", *success, "", *failure, "", ""]
        ctl(f"txn {flags}", input="\n".join(lines).encode())

    txn(['value("b") = "2"'], ["put b 22", "get b"], ["put b no"])
    txn(['value("b") = "2"'], ["put b 22"], ["get b", "get c"])
    compares = ['mod("b") > "0"', 'version("b") = "2"', 'create("b") < "4"']
    txn(compares, ["del c", "get c", "put c new"], [], "-w json")
    txn([], ["put k1 v1", "put k2 v2", "get k --prefix"], [], "-w fields")
    txn(['create("new") = "0"'], ["put new born"], [])
    txn(['create("new") = "0"'], ["put new born"], ["get new"])
    txn([], ["put same 1", "put same 2"], [])
    txn([], ["get c --rev 100000"], [])
    txn([], [f"put many{number} v" for number in range(129)], [])


def history(ctl):
    ctl.each("""
        get b --rev 1 -w json
        get b --rev 100000
        compact 8
        get b --rev 7
        get b --rev 8
        compact 8
        compact 100000
        put b after
        del c
        compact 16 --physical
    """)
    # A server caches the hashes that its compactions have computed.
    ctl("endpoint hashkv --rev 16")
    ctl("-w json endpoint hashkv --rev 16")
    ctl("get c")


def every_member(ctl):
    for member in ctl.cluster.members:
        ctl(f"put at/{member.address} v -w json", at=member.address)
        ctl("get at/ --prefix", at=member.address)
        ctl("get at/ --prefix --count-only -w fields", at=member.address)
    ctl("put everywhere v", at=ctl.all)
    ctl.each("""
        member list
        -w json member list
        -w table member list
    """)
    for command in ("endpoint status", "endpoint hashkv"):
        ctl(command, at=ctl.all)
        ctl(f"-w json {command}", at=ctl.all)
    ctl("defrag", lambda output: re.sub(" took .*", "", output), at=ctl.all)


@script
def health_and_alarms(ctl):
    def sorted_objects(output):
        return sorted_parts(re.sub(r"[],]", "", without_log(output)), "[{\n]")

    ctl.each_format("endpoint health")
    # The members respond in any order.
    ctl("endpoint health --cluster", sorted_parts)
    ctl("endpoint health -w json", sorted_objects, at=ctl.all)
    ctl("alarm list")
    ctl("alarm disarm")


@script
def leases(ctl):
    def grant():
        lease = re.search(r"lease (\w+) granted", ctl("lease grant 100"))[1]
        ctl.masks[f"0*{int(lease, 16):x}|{int(lease, 16)}"] = "LEASE"
        return lease

    ctl.masks[r"remaining\(\d+s\)"] = "remaining"
    ctl.masks[r'("ttl":|"TTL" : )9\d*'] = r"\1N"
    ctl("lease list")
    lease = grant()
    ctl(f"put leased/a v --lease {lease}")
    ctl("get leased/a -w json")
    ctl.each_format("lease list")
    ctl.each_format(f"lease timetolive {lease} --keys")
    ctl.each_format(f"lease keep-alive --once {lease}")
    ctl.each(f"""
        lease timetolive {lease}
        lease revoke {lease}
        lease revoke {lease}
        lease timetolive {lease}
        -w json lease timetolive {lease}
        lease keep-alive {lease}
        get leased/ --prefix
        put a v --lease 1234
    """)
    ctl(f"-w json lease revoke {grant()}")
    ctl(f"-w fields lease revoke {grant()}")


@script
def watches(ctl):
    ctl("put unwatched v")
    first = json.loads(ctl("-w json put watched/a 1"))["header"]["revision"]
    ctl.each(f"""
        compact {first - 1} --physical
        put watched/a 2
        put watched/b 3
        del watched/ --prefix
        put watched/a the-end
    """)
    for name in ("simple", "json", "fields"):
        ctl.watch(f"-w {name} watched/ --prefix --rev {first} --prev-kv")
    ctl.watch(f"watched/a --rev {first}")
    echo = 'echo "$ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY $ETCD_WATCH_VALUE"'
    ctl.watch(f"watched/a --rev {first} -- sh -c '{echo}'", until='"the-end"')
    ctl.watch("watched/ --prefix --rev 1")


@script
def locks(ctl):
    ctl.each("""
        lock held -- sh -c 'echo "$ETCD_LOCK_KEY" | cut -d/ -f1; exit 3'
        lock held true
        lock held --ttl 30 echo held --command-timeout 9s -- --ttl 5
    """)


@script
def protobuf(ctl):
    ctl("-w protobuf endpoint health")
    ctl("-w protobuf endpoint status")
    # Only the lengths are compared, because the bytes may contain another term.
    for command in ("put pb v", "get pb", "del pb", "member list"):
        ctl(f"-w protobuf {command}", lambda output: len(without_log(output)))


@script
def refused_commands(ctl):
    ctl.each(f"""
        put '' v
        get
        del
        put only-a-key --lease 7fffffff
        member remove zz
        member promote 1_0
        member update +1 --peer-urls={ctl.unused_urls[0]}
        member remove 11111111111111111
        make-mirror
        make-mirror {ctl.first} {ctl.first}
        make-mirror {ctl.first} --dest-prefix a --no-dest-prefix
    """)
    ctl("put large", input=b"v" * 1_600_000)
    ctl("put /etcdctl-check-perf/mine v")
    ctl("check perf", lambda output: output.replace("tenure del", "etcdctl del"))
    # The usage text may differ.
    for command in ("get k --frobnicate", "get k --limit x", "frobnicate", "check perf --load x"):
        ctl(command, only_status)


@script
def users_and_roles(ctl):
    enable_authentication(ctl)
    grant_permissions(ctl)
    use_permissions(ctl)
    revoke_permissions(ctl)
    disable_authentication(ctl)


def enable_authentication(ctl):
    ctl.each("""
        put a 1
        put b 2
        auth status
        auth enable
        user add root:secret
        user add root:secret
        user add :secret
        auth enable
        role list
        user get root
        --user root:wrong get a
        get a
    """)


def grant_permissions(ctl):
    commands = """
        user add ann:password
        user add bob --no-password
        user add eve --new-user-password=password
        role add some
        role add some
        role grant-permission some read a
        role grant-permission some write a c
        role grant-permission some readwrite users/ --prefix
        role grant-permission some read x --from-key
        role grant-permission some write c b
        role grant-permission some read a c
        role grant-permission some read a
        auth status
        role grant-permission none read a
        role grant-permission some other a
        -w simple role get some
        -w simple user grant-role ann some
        -w simple user get ann
        -w simple user list
        -w simple role list
        -w simple auth status
        -w json role get some
        -w json user grant-role ann some
        -w json user get ann
        -w json user list
        -w json role list
        -w json auth status
        role get root
        user get ann --detail
        user grant-role ann none
        user grant-role nobody some
    """
    ctl.each(commands, user="root:secret")


def use_permissions(ctl):
    commands = """
        put a 1
        put a 1 --prev-kv
        put b 1 --prev-kv
        get a
        get a c
        get users/ --prefix
        get x --from-key
        del a c
        del a d
        user get ann
        user get root
        role get some
        role get root
        compaction 1
        endpoint hashkv
    """
    ctl.each(commands, user="ann:password")
    ctl("--user ann:password endpoint status", lines_with_address)
    ctl("--user ann:password member list", lines_with_address)
    ctl("--user ann --password password get a")
    ctl("--user bob:password get a")


def revoke_permissions(ctl):
    commands = """
        role revoke-permission some a
        role revoke-permission some a c
        role revoke-permission some users/ --prefix
        role revoke-permission some x --from-key
        role revoke-permission some a
        user revoke-role ann some
        user revoke-role ann some
        user revoke-role root root
    """
    ctl.each(commands, user="root:secret")
    ctl("--user ann:password get a")
    ctl("--user root:secret user passwd ann --interactive=false", input=b"changed\n")
    ctl("--user ann:password get a")


def disable_authentication(ctl):
    commands = """
        user delete ann
        user delete ann
        user delete root
        role delete some
        role delete some
        role delete root
        auth disable
        get a
    """
    ctl.each(commands, user="root:secret")
    ctl.each("""
        auth disable
        user delete root
        user delete bob
        user delete eve
        role delete root
        auth status
    """)


@script
def members(ctl):
    new_url, other_url = ctl.unused_urls
    taken_url = ctl.cluster.members[0].peer_url
    ctl.each(f"""
        member remove 123
        member update 123 --peer-urls={other_url}
        member promote 123
        member promote {member_ids(ctl)[taken_url]}
    """)
    new = add_learner(ctl, new_url)
    ctl(f"member add n4 --peer-urls={taken_url}")
    ctl("member list", lambda output: sorted_parts(ctl.masked(output)))
    ctl.each(f"""
        member add n5 --learner --peer-urls={other_url}
        member promote {new}
        member update {new} --peer-urls={new_url}
        member update {new} --peer-urls={taken_url}
        member remove {new}
        member remove {new}
        member list
    """)


def member_ids(ctl):
    """Returns the id of each member, by its peer URL."""
    rows = [line.split(", ") for line in ctl.unrecorded("member list").stdout.splitlines()]
    return {row[3]: row[0] for row in rows}


def add_learner(ctl, url):
    """Adds a learner that never starts, and returns its id."""
    command = f"member add n4 --learner --peer-urls={url}"
    # etcd rejects a new member until the others have been connected for five seconds.
    added = eventually("n4 is added", lambda: ctl.unrecorded(command), seconds=20, interval=0.5)
    new = member_ids(ctl)[url]
    # The id is random, and determines the order of the members. etcdctl pads it with spaces.
    ctl.masks[f" *{new}"] = " NEW"
    ctl.record(command, sorted_parts(ctl.masked(without_log(added.stdout)), '[,"\n]'), 0)
    return new


@script
def leadership_transfers(ctl):
    def leaders():
        statuses = json.loads(ctl.unrecorded("endpoint status -w json", at=ctl.all).stdout)
        return {f"{it['Status'].get('leader', 0):x}" for it in statuses}

    def transfer(target):
        # The output names the previous leader, which differs between runs.
        ctl(f"move-leader {target}", only_status, at=ctl.all)
        eventually("all members know the new leader", lambda: leaders() == {target}, seconds=5)

    ctl("move-leader 123", at=ctl.all)
    for target in member_ids(ctl).values():
        transfer(target)
