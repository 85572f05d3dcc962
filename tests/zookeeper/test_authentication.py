"""SASL, superusers and ACLs, with ZooKeeper's Java client, zkCli and `tenure zk`."""

import functools
import re

import pytest

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import CommandFailed, output, run
from tests.harness.zookeeper import Ensemble, zookeeper_servers
from tests.zookeeper.tools import DIGEST_ID, assert_matches, zk, zkcli

LOGIN_MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule required"


def sasl_options(sandbox, system):
    """Returns the options of a server with the users `bob` and `root`."""
    users = 'user_bob="secret" user_root="secret"'
    path = sandbox.write("server.jaas", f"Server {{ {LOGIN_MODULE} {users}; }};\n")
    if system == "tenure":
        return [f"--zookeeper-jaas-file={path}"]
    return [
        "-Dzookeeper.fips-mode=false",
        f"-Djava.security.auth.login.config={path}",
        "-Dzookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
    ]


def login_as_bob(sandbox, password):
    """Returns the JVM options of a client."""
    text = f'Client {{ {LOGIN_MODULE} username="bob" password="{password}"; }};\n'
    return [f"-Djava.security.auth.login.config={sandbox.write('client.jaas', text)}"]


def issue_certificates(directory):
    """Creates a CA, and RSA certificates whose subjects need escaping for `server` and `ann`."""
    programs.debian("openssl")
    request = "openssl req -x509 -newkey rsa:2048 -nodes -days 1".split()
    run(*request, "-subj=/CN=ca", "-keyout=ca.key", "-out=ca.pem", cwd=directory)
    request += ["-CA=ca.pem", "-CAkey=ca.key"]
    request += ["-addext=subjectAltName=IP:127.0.0.1", "-addext=basicConstraints=CA:false"]
    for name in ("server", "ann"):
        subject = f"/C=US/O=Example, Inc./CN={name}/emailAddress=a@example.com"
        key = directory / f"{name}.key"
        certificate = directory / f"{name}.crt"
        run(*request, "-subj", subject, "-keyout", key, "-out", certificate, cwd=directory)
        (directory / f"{name}.pem").write_text(key.read_text() + certificate.read_text())


def key_store_options(sandbox, name):
    return [
        f"-Dzookeeper.ssl.keyStore.location={sandbox.path}/{name}.pem",
        f"-Dzookeeper.ssl.trustStore.location={sandbox.path}/ca.pem",
    ]


def start_secure_server(sandbox, system, tls_port):
    """Starts a server with SASL, a second port for TLS, and the superuser `u`."""
    options = sasl_options(sandbox, system)
    if system == "zookeeper":
        options += [
            *key_store_options(sandbox, "server"),
            "-Dzookeeper.serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
            f"-Dzookeeper.DigestAuthenticationProvider.superDigest={DIGEST_ID}",
        ]
        config = {"secureClientPortAddress": "127.0.0.1", "secureClientPort": tls_port}
        return Ensemble(sandbox, 1, *options, config=config).start()
    cluster = Cluster(sandbox, 1, *options, zookeeper=True)
    return cluster.start(
        f"--listen-zookeeper-urls=tcp://{cluster.connect_string},tls://127.0.0.1:{tls_port}",
        f"--cert-file={sandbox.path}/server.crt",
        f"--key-file={sandbox.path}/server.key",
        f"--trusted-ca-file={sandbox.path}/ca.pem",
        f"--zookeeper-super-digest={DIGEST_ID}",
    )


def test_only_the_creator_and_the_superuser_read_a_znode(sandbox, zookeeper_system):
    """zkCli gets an identity from SASL, from a client certificate, and as the superuser."""
    issue_certificates(sandbox.path)
    tls_port = sandbox.port()
    address = start_secure_server(sandbox, zookeeper_system, tls_port).connect_string

    commands = ["create /s one auth::cdrwa", "getAcl /s", "get /s"]
    text = zkcli(address, *commands, jvm_options=login_as_bob(sandbox, "secret"))
    assert_matches(text, "'sasl,'bob", "^one$")
    text = zkcli(address, "get /s", jvm_options=login_as_bob(sandbox, "wrong"), check=False)
    assert "state:AuthFailed" in text

    tls = [
        *key_store_options(sandbox, "ann"),
        "-Dzookeeper.client.secure=true",
        "-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty",
    ]
    commands = ["create /x two auth::cdrwa", "getAcl /x", "get /x"]
    text = zkcli(f"127.0.0.1:{tls_port}", *commands, jvm_options=tls)
    # RFC 2253 has no keyword for an email address, so it appears as an OID with encoded bytes.
    subject = rf"1.2.840.113549.1.9.1=#160d{b'a@example.com'.hex()},CN=ann,O=Example\, Inc.,C=US"
    subject = subject.replace(",", "%2C")
    assert re.findall("^(?:.*x509.*|two)$", text, re.MULTILINE) == [f"'x509,'{subject}", "two"]

    text = zkcli(address, "get /s", "get /x", "addauth digest u:p", "get /x")
    assert_matches(text, "permission : /s", "permission : /x", "^two$")


def logins(server, *arguments):
    """Starts the server, and returns the output of Logins.java for it."""
    command = ["java", "-cp", programs.class_path("zookeeper"), "tests/zookeeper/Logins.java"]
    return output(*command, server.start().connect_string, *arguments, timeout=180)


def sasl_logins(sandbox, system, *options):
    return logins(zookeeper_servers(sandbox, system, 1, *sasl_options(sandbox, system), *options))


def test_logins_at_a_server_without_sasl(sandbox):
    """The Java client's logins are refused as by ZooKeeper."""
    found = logins(Cluster(sandbox, 1, zookeeper=True), "refused")
    assert found == logins(Ensemble(sandbox, 1), "refused")
    assert "wrong password: AuthFailed" in found


def test_logins_with_a_sasl_superuser(sandbox):
    """The superuser, the id for any SASL user, and invalid ids work as in ZooKeeper."""
    flags = ["--zookeeper-super-user=root", "--zookeeper-any-sasl-user=all"]
    jvm_options = ["-Dzookeeper.superUser=root", "-Dzookeeper.letAnySaslUserDoX=all"]
    found = sasl_logins(sandbox, "tenure", *flags)
    assert found == sasl_logins(sandbox, "zookeeper", *jvm_options)
    assert "root:secret reads /ann: SaslAuthenticated []" in found
    assert_matches(found, "a@R1@R2: .* INVALIDACL")


def test_logins_with_a_variable_in_a_named_section(sandbox, monkeypatch):
    """An environment variable takes the place of Java's system property in a password."""
    users = 'user_bob="${password}" user_root="${password}"'
    path = sandbox.write("named.jaas", f"Ensemble {{ {LOGIN_MODULE} {users}; }};\n")
    flags = [f"--zookeeper-jaas-file={path}", "--zookeeper-jaas-section=Ensemble"]
    monkeypatch.setenv("password", "secret")
    found = logins(Cluster(sandbox, 1, *flags, zookeeper=True))
    jvm_options = [
        f"-Djava.security.auth.login.config={path}",
        "-Dzookeeper.sasl.serverconfig=Ensemble",
        "-Dpassword=secret",
    ]
    assert found == sasl_logins(sandbox, "zookeeper", *jvm_options)
    assert_matches(found, "bob:secret .* SaslAuthenticated")


def test_logins_when_sasl_is_required(sandbox):
    """A session without a login is closed as by ZooKeeper."""
    jvm_option = "-Dzookeeper.sessionRequireClientSASLAuth=true"
    found = sasl_logins(sandbox, "tenure", "--zookeeper-require-auth=sasl")
    assert found == sasl_logins(sandbox, "zookeeper", jvm_option)
    assert_matches(found, "no login: .* SESSIONCLOSEDREQUIRE")


def test_tenure_zk_reads_and_sets_acls(sandbox, zookeeper_system):
    """The ACL commands of `tenure zk` work with both servers, and zkCli sees their effect."""
    address = zookeeper_servers(sandbox, zookeeper_system, 1).start().connect_string
    as_owner = functools.partial(zk, address, "--digest", "u:p")
    assert as_owner("create", "/a", "--acl=auth::cdrwa", "--acl=ip:127.0.0.0/8:r") == "/a"
    acl = sorted(as_owner("get-acl", "/a").splitlines())
    assert acl == [f"digest:{DIGEST_ID}:cdrwa", "ip:127.0.0.0/8:r"]

    with pytest.raises(CommandFailed, match="NoAuth"):
        zk(address, "set-acl", "/a", "world:anyone:cdrwa")
    with pytest.raises(CommandFailed, match="BadVersion"):
        as_owner("set-acl", "/a", "world:anyone:r", "--if-version=1")
    with pytest.raises(CommandFailed, match="InvalidAcl"):
        as_owner("set-acl", "/a", "world:all:r")
    with pytest.raises(CommandFailed, match="expected SCHEME:ID:PERMISSIONS"):
        zk(address, "set-acl", "/a", "world:anyone:rx")

    as_owner("set-acl", "/a", "world:anyone:wr", "digest:v:hash:ca", "--if-version=0")
    assert_matches(zkcli(address, "getAcl /a"), "^'world,'anyone\n: rw$", "^'digest,'v:x\n: ca$")
