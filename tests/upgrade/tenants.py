"""The state that an upgrade must keep besides keys: users, znodes and quotas.

A tenant is a user with a role for its own prefix, a full quota on that prefix, a write rate, and a
subtree of znodes with an ACL and a full quota.
"""

import contextlib
import json

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, NoAuthError, NodeExistsError, QuotaExceededError
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.security import make_digest_acl

from tests.harness import programs
from tests.harness.processes import run
from tests.harness.waiting import eventually

PASSWORD = "password"
AS_ROOT = f"--user=root:{PASSWORD}"
SERVER_FLAGS = ["--bcrypt-cost=4", "--zookeeper-enforce-quota"]


def retried(what, action):
    """Repeats an action until it raises no error, since the leader can change at any time."""
    errors = (AssertionError, OSError, KazooException, KazooTimeoutError)
    [result] = eventually(what, lambda: [action()], retry_on=errors)
    return result


@contextlib.contextmanager
def zookeeper_client(servers, *names):
    """Yields a client that has logged in as each of the tenants `names`."""
    logins = [("digest", f"{name}:{PASSWORD}") for name in names]
    retry = {"max_tries": -1, "max_delay": 1}
    client = KazooClient(servers, timeout=40, auth_data=logins, connection_retry=retry)
    client.start(timeout=120)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def etcdctl(member, *arguments, user=AS_ROOT, **options):
    flags = [f"--endpoints={member.url}", "--command-timeout=1m", *([user] if user else [])]
    return run(programs.etcdctl(), *arguments, *flags, **options)


def administer(member, *arguments, user=AS_ROOT):
    """Runs a command of etcdctl until it has taken effect."""

    def attempt():
        result = etcdctl(member, *arguments, user=user, check=False)
        assert result.returncode == 0 or "already exists" in result.stderr, result.stderr

    retried(" ".join(arguments), attempt)


def enable_authentication(cluster):
    member = cluster.members[0]
    administer(member, "user", "add", f"root:{PASSWORD}", user=None)
    administer(member, "role", "add", "root", user=None)
    administer(member, "user", "grant-role", "root", "root", user=None)
    administer(member, "auth", "enable")
    cluster.client_flags.append(AS_ROOT)


class Tenants:
    """The tenants of a cluster, and the description that each of its members must give of them."""

    def __init__(self, names=(), expected=None):
        self.names = list(names)
        self.expected = dict(expected or {})

    def copy(self):
        return Tenants(self.names, self.expected)

    def add(self, member):
        """Creates a tenant through `member`, and checks that the others are unchanged."""
        name = f"tenant{len(self.names)}"
        self.names.append(name)
        add_user(member, name)
        with zookeeper_client(member.zookeeper_address, name) as client:
            add_znodes(client, name)
        before = self.expected
        self.expected = self._describe(member)
        assert {key: self.expected.get(key) for key in before} == before
        added = {f"user {name}", f"quota /{name}/", f"rate {name}", f"znode /{name}/child"}
        assert added <= set(self.expected)

    def check(self, cluster):
        """Each member has all tenants, and enforces the limits of the oldest and the newest."""
        for member in cluster.members:
            assert self._describe(member) == self.expected, member.name
            for name in sorted({self.names[0], self.names[-1]}):
                check_user(member, name)
                check_znodes(member, name)

    def _describe(self, member):
        def describe():
            with zookeeper_client(member.zookeeper_address, *self.names) as client:
                client.sync("/")
                found = {}
                for path in ["/zookeeper/quota", *(f"/{name}" for name in self.names)]:
                    found |= describe_znodes(client, path)
            return found | describe_users(member) | describe_quotas(member)

        return retried(f"{member.name} describes its state", describe)


def add_user(member, name):
    administer(member, "user", "add", f"{name}:{PASSWORD}")
    administer(member, "role", "add", name)
    administer(member, "role", "grant-permission", name, "readwrite", f"/{name}/", "--prefix")
    administer(member, "user", "grant-role", name, name)
    administer(member, "put", f"/{name}/key", name)
    # The client is of the same version as the member.
    quota = [*member.command[:-1], "quota"]
    flags = [f"--endpoints={member.url}", AS_ROOT]
    retried("a quota", lambda: run(*quota, "set", f"/{name}/", "--keys=1", "--bytes=1MB", *flags))
    retried("a rate", lambda: run(*quota, "set-rate", name, "--writes=100", *flags))


def add_znodes(client, name):
    def create(path, data, acl=None):
        with contextlib.suppress(NodeExistsError):
            client.create(path, data, acl=acl, makepath=True)

    private = [make_digest_acl(name, PASSWORD, all=True)]
    for arguments in [
        (f"/{name}", b"", private),
        (f"/{name}/child", name.encode(), private),
        # These are the znodes that zkCli's `setquota -N 2` creates.
        (
            f"/zookeeper/quota/{name}/zookeeper_limits",
            b"count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=2",
        ),
        (f"/zookeeper/quota/{name}/zookeeper_stats", b"count=0,bytes=0"),
    ]:
        retried(arguments[0], lambda arguments=arguments: create(*arguments))


def describe_users(member):
    found = {}
    for name in etcdctl(member, "user", "list").stdout.split():
        found[f"user {name}"] = etcdctl(member, "user", "get", name, "--detail").stdout
    return found


def describe_quotas(member):
    listed = json.loads(member.ctl("quota", "list", "-w", "json"))
    return (
        {f"quota {it['prefix']}": it for it in listed["prefixes"]}
        | {f"subtree {it['subtree']}": it for it in listed["subtrees"]}
        | {f"rate {it['user']}": it for it in listed["users"]}
    )


def describe_znodes(client, path):
    data, stat = client.get(path)
    acl, _ = client.get_acls(path)
    found = {f"znode {path}": (data, acl, stat.czxid, stat.mzxid, stat.ctime, stat.version)}
    for child in client.get_children(path):
        found |= describe_znodes(client, f"{path}/{child}")
    return found


def check_user(member, name):
    def assert_refused(reason, *arguments, user):
        def is_refused():
            result = etcdctl(member, *arguments, user=user, check=False)
            if result.returncode == 0:
                pytest.fail(f"{member.name} has accepted {arguments} with {user}")
            assert reason in result.stderr, result.stderr

        retried(f"{member.name} says {reason!r}", is_refused)

    own = f"--user={name}:{PASSWORD}"
    key = f"/{name}/key"
    read = retried("a read", lambda: etcdctl(member, "get", key, "--print-value-only", user=own))
    assert read.stdout.strip() == name
    administer(member, "put", key, name, user=own)
    assert_refused("allows no more keys", "put", f"/{name}/second", "value", user=own)
    assert_refused("permission denied", "put", "/foreign", "value", user=own)
    assert_refused("authentication failed", "get", key, user=f"--user={name}:wrong")
    assert_refused("user name is empty", "get", key, user=None)


def check_znodes(member, name):
    def assert_raises(error, action):
        with pytest.raises(error):
            action()

    def check():
        with zookeeper_client(member.zookeeper_address) as stranger:
            assert_raises(NoAuthError, lambda: stranger.get(f"/{name}/child"))
        with zookeeper_client(member.zookeeper_address, name) as owner:
            assert_raises(QuotaExceededError, lambda: owner.create(f"/{name}/second"))

    retried(f"{member.name} enforces the ACL and the quota of /{name}", check)
