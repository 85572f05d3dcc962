"""Client certificates at a port that serves both TLS and plain text, compared with ZooKeeper."""

import itertools
import ssl

import pytest

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import CommandFailed, run
from tests.harness.zookeeper import Ensemble
from tests.zookeeper import wire, x509
from tests.zookeeper.tools import import_files

# The ASN.1 type and the content of each client's common name. OpenSSL cannot load a certificate
# with a VisibleString or a GeneralString, so `tenure zk` is the client for these subjects.
SUBJECTS = {
    "utf8": (x509.UTF8, " #ü, a=b+c\r".encode()),
    "numeric": (x509.NUMERIC, b"123"),
    "printable": (x509.PRINTABLE, b"printable"),
    "teletex": (x509.TELETEX, b"a_b"),
    "teletex-latin1": (x509.TELETEX, "Müller «aquí»".encode("latin-1")),
    "teletex-utf8": (x509.TELETEX, "Jürgen".encode()),
    "ia5": (x509.IA5, b"a@b"),
    "visible": (x509.VISIBLE, b"visible"),
    "general": (x509.GENERAL, b"general"),
    "universal": (x509.UNIVERSAL, "Zoë".encode("utf-32-be")),
    "bmp": (x509.BMP, "Zoë".encode("utf-16-be")),
    "bmp-cyrillic": (x509.BMP, "Яна".encode("utf-16-be")),
}


@pytest.fixture(autouse=True)
def certificates(sandbox):
    x509.issue(sandbox.path, "ca", extension=x509.IS_CA)
    x509.issue(sandbox.path, "untrusted", issuer="untrusted")
    for name in ("server", "admin", "ann"):
        x509.issue(sandbox.path, name)


def start_tenure(sandbox, client_auth):
    flags = [] if client_auth == "none" else ["--zookeeper-x509-super-user=CN=admin"]
    cluster = Cluster(sandbox, 1, *flags, zookeeper=True)
    return cluster.start(
        f"--listen-zookeeper-urls=tcp://{cluster.connect_string},tls://{cluster.connect_string}",
        f"--zookeeper-client-auth={client_auth}",
        f"--cert-file={sandbox.path}/server.crt",
        f"--key-file={sandbox.path}/server.pem",
        f"--trusted-ca-file={sandbox.path}/ca.crt",
    )


def start_zookeeper(sandbox, client_auth):
    properties = [
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
        "authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider",
        "client.portUnification=true",
        "X509AuthenticationProvider.superUser=CN=admin",
        f"ssl.clientAuth={client_auth}",
        f"ssl.keyStore.location={sandbox.path}/server.pem",
        f"ssl.trustStore.location={sandbox.path}/ca.pem",
    ]
    return Ensemble(sandbox, 1, *[f"-Dzookeeper.{it}" for it in properties]).start()


def tls_context(directory, client):
    if client == "plain":
        return None
    context = ssl.create_default_context(cafile=directory / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if client != "anonymous":
        context.load_cert_chain(directory / f"{client}.pem")
    return context


def permissions(server, client):
    """Returns the outcomes of a client's requests, most of them as error codes."""
    context = tls_context(server.sandbox.path, client)
    try:
        session = wire.Session(server.connect_string, tls=context)
    except OSError:
        return {"handshake": "refused"}
    read, write, create, create_for_bob, acl, identities = session.exchange(
        (wire.GET_DATA, "/locked", False),
        (wire.SET_DATA, "/locked", b"", -1),
        (wire.CREATE, f"/{client}", b"", wire.CREATOR_ONLY, wire.PERSISTENT),
        (wire.CREATE, f"/{client}-for-bob", b"", [(wire.ALL, "x509", "CN=bob")], wire.PERSISTENT),
        (wire.GET_ACL, f"/{client}"),
        (wire.WHO_AM_I,),
    )
    return {
        "read": read.error,
        "write": write.error,
        "create": create.error,
        "create for bob": create_for_bob.error,
        "acl": (acl.error, acl.body[:1]),
        "identities": (identities.error, identities.body),
    }


def permissions_by_client(server):
    wire.Session(server.connect_string).create("/locked", acl=[(wire.ALL, "digest", "former:user")])
    clients = ["plain", "anonymous", "ann", "admin", "untrusted"]
    return {client: permissions(server, client) for client in clients}


# Outcomes which show that each value of ssl.clientAuth has taken effect.
EXPECTED = {
    "need": [("anonymous", "handshake", "refused")],
    "want": [
        ("anonymous", "read", wire.NO_AUTH),
        ("untrusted", "handshake", "refused"),
        ("admin", "read", 0),
        ("admin", "write", 0),
    ],
    "none": [("admin", "read", wire.NO_AUTH)],
}


@pytest.mark.parametrize("client_auth", EXPECTED)
def test_clients_have_the_same_permissions(sandbox, client_auth):
    """ssl.clientAuth, port unification and the X.509 superuser work as in ZooKeeper."""
    found = permissions_by_client(start_tenure(sandbox, client_auth))
    assert found == permissions_by_client(start_zookeeper(sandbox, client_auth))
    for client, request, outcome in EXPECTED[client_auth]:
        assert found[client][request] == outcome


def zk_as(client, server, *arguments):
    """Runs `tenure zk` with a client's certificate, and returns the bytes of its output."""
    command = [programs.tenure(), "zk", f"--server=tls://{server.connect_string}"]
    command += ["--ca-file=ca.crt", f"--cert-file={client}.crt", f"--key-file={client}.pem"]
    return run(*command, *arguments, cwd=server.sandbox.path, text=False).stdout


def private_acls(server):
    """Returns the ACL of each subject's znode, and checks that another subject cannot read it."""
    for other, owner in itertools.pairwise(["ann", *SUBJECTS]):
        with pytest.raises(CommandFailed, match="NoAuth"):
            zk_as(other, server, "get", f"/{owner}")
    return {owner: zk_as(owner, server, "get-acl", f"/{owner}") for owner in SUBJECTS}


def test_subjects_match_imported_acls(sandbox):
    """Subjects in each type of string match the ids that ZooKeeper has stored for them."""
    zookeeper = start_zookeeper(sandbox, "need")
    for client, subject in SUBJECTS.items():
        x509.issue(sandbox.path, client, subject)
        zk_as(client, zookeeper, "create", f"/{client}", "--acl=auth::cdrwa")
    expected = private_acls(zookeeper)
    zookeeper.kill()

    cluster = start_tenure(sandbox, "need")
    import_files(cluster, zookeeper)
    assert private_acls(cluster) == expected
