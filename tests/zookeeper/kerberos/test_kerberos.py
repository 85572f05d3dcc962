"""Kerberos logins of the Java client and kazoo against MIT's KDC, with ZooKeeper as the control."""

import os
import signal

import pytest

from tests.harness.cluster import Cluster
from tests.harness.processes import output
from tests.harness.waiting import eventually
from tests.harness.zookeeper import Ensemble
from tests.zookeeper import wire
from tests.zookeeper.kerberos.realm import REALM, SERVICE, Realm

pytestmark = pytest.mark.timeout(900)

PROVIDER = "-Dzookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
RULES = f"RULE:[2:$1@$0](hdfs@{REALM})s/(h)dfs@.*/$1adoop/ DEFAULT"
# Each setting as a property of ZooKeeper and as a flag.
REMOVE_HOST = ("kerberos.removeHostFromPrincipal=true", "remove-host")
REMOVE_REALM = ("kerberos.removeRealmFromPrincipal=true", "remove-realm")
AUTH_TO_LOCAL = (f"security.auth_to_local={RULES}", f"auth-to-local={RULES}")


@pytest.fixture
def realm(sandbox, monkeypatch):
    return Realm(sandbox, monkeypatch)


def servers_in(realm, system, size, *settings):
    if system == "zookeeper":
        options = [f"-Dzookeeper.{it}" for it, _ in settings] + realm.jvm_options("Server", SERVICE)
        return Ensemble(realm.sandbox, size, PROVIDER, *options)
    flags = [f"--zookeeper-kerberos-{it}" for _, it in settings]
    flags.append(f"--zookeeper-jaas-file={realm.jaas_file('Server', SERVICE)}")
    return Cluster(realm.sandbox, size, *flags, zookeeper=True)


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        pytest.param([], [f"ann@{REALM}", f"hdfs/n1@{REALM}"], id="principals"),
        pytest.param([REMOVE_HOST, REMOVE_REALM], ["ann", "hdfs"], id="short"),
        pytest.param([REMOVE_REALM, AUTH_TO_LOCAL], ["ann", "hadoop/n1"], id="rules"),
    ],
)
def test_ids(realm, zookeeper_system, settings, expected):
    servers = servers_in(realm, zookeeper_system, 1, *settings).start()
    for principal, name in zip(["ann", "hdfs/n1"], expected, strict=True):
        realm.add(principal)
        for library in ("java", "kazoo"):
            assert realm.client(library, principal, servers.connect_string)()[1:] == [
                f"sasl:{name}"
            ]


def test_bad_credentials_are_refused(realm, zookeeper_system):
    realm.add("ann")
    realm.add("zookeeper/elsewhere")
    realm.add("http/127.0.0.1", realm.keytab)
    address = servers_in(realm, zookeeper_system, 1).start().connect_string
    for service in ("zookeeper/elsewhere", "http/127.0.0.1"):
        assert realm.client("java", "ann", address, service)()[1] == "AUTHFAILED"

    assert realm.client("java", "ann", address)()[1] == f"sasl:ann@{REALM}"
    session = wire.Session(address)
    assert session.error_of(wire.GET_DATA, "/who-0000000000", False) == wire.NO_AUTH
    for token in (b"", b"no ticket", bytes(100_000)):
        session = wire.Session(address)
        session.send((wire.SASL, token))
        assert session.frame().take("iqi")[2] == wire.AUTH_FAILED


def test_logins_survive_kills_a_key_rotation_and_an_outage_of_the_kdc(realm, zookeeper_system):
    servers = servers_in(realm, zookeeper_system, 3).start()
    realm.add("ann")
    clients = [realm.client(it, "ann", servers.connect_string) for it in ("java", "kazoo")]
    expected = [client() for client in clients]
    assert all(identities == [f"sasl:ann@{REALM}"] for _, *identities in expected)

    def kill_each_server(starts_again=True):
        """Kills the leader and then the others, so that every client has to log in again."""
        leader = servers.leader()
        for server in [leader, *(it for it in servers.members if it is not leader)]:
            server.kill()
            assert [client() for client in clients] == expected
            if not starts_again:
                return
            servers.start()

    kill_each_server()

    # The running servers accept tickets for the new key, and cached ones for the old key.
    realm.kadmin("ktadd", "-k", realm.keytab, SERVICE)
    realm.add("bob")
    for library in ("java", "kazoo"):
        assert realm.client(library, "bob", servers.connect_string)()[1] == f"sasl:bob@{REALM}"
    kill_each_server()

    # ZooKeeper itself cannot start without the KDC.
    realm.kdc.kill()
    kill_each_server(starts_again=zookeeper_system == "tenure")


@pytest.mark.parametrize("fault", ["helper", "keytab"])
def test_a_fault_of_the_server_is_no_failed_login(realm, fault):
    """The Java client takes AuthFailed as final, so the member closes the connection instead."""
    cluster = servers_in(realm, "tenure", 1).start()
    member = cluster.members[0]
    realm.add("ann")
    hidden = realm.keytab.with_suffix(".hidden")
    if fault == "helper":
        os.kill(int(output("pgrep", "--parent", member.process.pid)), signal.SIGKILL)
    else:
        realm.keytab.rename(hidden)
    client = realm.client("java", "ann", cluster.connect_string)
    eventually("a login fails", lambda: "cannot verify a Kerberos login" in member.log())
    if fault == "keytab":
        hidden.rename(realm.keytab)
    assert client()[1] == f"sasl:ann@{REALM}"


def test_passwords_in_a_section_with_kerberos_are_ignored(realm, zookeeper_system):
    module = "org.apache.zookeeper.server.auth.DigestLoginModule required"
    servers = servers_in(realm, zookeeper_system, 1)
    realm.jaas_file("Server", SERVICE, f'{module} user_bob="secret";')
    session = wire.Session(servers.start().connect_string)
    session.send((wire.SASL, b""))
    assert session.frame().take("iqi")[2] == wire.AUTH_FAILED


def test_a_member_does_not_start_without_its_key(realm):
    member = servers_in(realm, "tenure", 1).members[0]
    realm.add("other").replace(realm.keytab)
    with pytest.raises(AssertionError, match="cannot accept Kerberos logins"):
        member.start().finish()
