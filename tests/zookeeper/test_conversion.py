"""`tenure zk convert-config` on the files with which a real ZooKeeper server runs."""

import ssl

import pytest

from tests.harness import programs
from tests.harness.certificates import Certificates
from tests.harness.cluster import Cluster
from tests.harness.processes import CommandFailed, run
from tests.harness.waiting import eventually
from tests.harness.zookeeper import Ensemble, four_letter_word
from tests.zookeeper import wire, x509
from tests.zookeeper.stores import PASSWORD, convert, tls_settings, write_stores
from tests.zookeeper.tools import DIGEST_ID, zk

NETTY = "org.apache.zookeeper.server.NettyServerCnxnFactory"


def behaviour(address, secure_address, certificates):
    """Returns what clients see of a server's settings."""
    seen = {ms: wire.Session(address, ms).timeout_ms for ms in (1, 10**6)}
    seen["ruok"] = four_letter_word(address, "ruok")
    seen["mntr"] = four_letter_word(address, "mntr")
    context = ssl.create_default_context(cafile=certificates.ca)
    with pytest.raises(OSError):
        wire.Session(secure_address, tls=context)
    context.load_cert_chain(certificates.cert, certificates.key)
    session = wire.Session(secure_address, tls=context)
    seen["certificate"] = session.socket.getpeercert(binary_form=True)
    seen["identities"] = session.call(wire.WHO_AM_I)
    seen["large"] = session.error_of(wire.SET_DATA, "/closed", bytes(1_500_000), -1)
    session.call(wire.AUTH, 0, "digest", "u:p")
    seen["super"] = session.error_of(wire.GET_DATA, "/closed", False)
    return seen


@pytest.mark.parametrize("kind", ["p12", "legacy.p12", "jks", "pem"])
def test_clients_see_the_same_settings(sandbox, kind):
    certificates = Certificates(sandbox.path)
    secure_address = sandbox.address()
    password = "" if kind == "pem" else PASSWORD
    config = tls_settings("ssl", write_stores(certificates, kind), password) | {
        "tickTime": 700,
        "secureClientPortAddress": "127.0.0.1",
        "secureClientPort": secure_address.split(":")[1],
        "serverCnxnFactory": NETTY,
        "4lw.commands.whitelist": "ruok, conf",
        "audit.enable": "true",
    }
    options = ["-Djute.maxbuffer=2000000"]
    options.append(f"-Dzookeeper.DigestAuthenticationProvider.superDigest={DIGEST_ID}")
    zookeeper = Ensemble(sandbox, 1, *options, config=config).start()
    server = zookeeper.members[0]
    address = server.zookeeper_address
    zk(address, "create", "/closed", "--acl", "ip:10.0.0.1:r")
    expected = behaviour(address, secure_address, certificates)

    ports = {name: sandbox.port() for name in ("peer", "etcd", "import")}
    options += [f"--{name}-port={port}" for name, port in ports.items()]
    with pytest.raises(CommandFailed, match="nothing was written:\n  audit.enable: "):
        convert(server, *options)
    options.append("--accept-loss=audit.enable")
    zookeeper.kill()
    with pytest.raises(CommandFailed, match="pass --zookeeper-version"):
        convert(server, *options)
    options.append("--zookeeper-version=3.10.0")
    report, command = convert(server, *options)
    dropped = [line.split(": ")[1] for line in report.splitlines() if "NOT CARRIED" in line]
    assert dropped == ["audit.enable"]
    assert "change it" not in report
    with pytest.raises(CommandFailed, match="exists already"):
        convert(server, *options)
    sandbox.start("tenure", *command)
    eventually("the import", lambda: zk(f"127.0.0.1:{ports['import']}", "import", server.data_dir))
    eventually("the port opens", lambda: four_letter_word(address, "ruok"))
    assert behaviour(address, secure_address, certificates) == expected

    if kind == "pem":
        # ZooKeeper can decrypt this old scheme, which the conversion refuses.
        encrypt = ["openssl", "pkcs8", "-topk8", "-v1", "PBE-SHA1-3DES", "-passout", "pass:other"]
        run(*encrypt, "-in", certificates.key, "-out", config["ssl.keyStore.location"])
    with open(server.data_dir / "zoo.cfg", "a") as file:
        file.write("ssl.keyStore.password=other\n")
    with pytest.raises(CommandFailed, match="openssl pkey" if kind == "pem" else "its password"):
        convert(server, *options)


def convert_text(sandbox, text, *options):
    """Converts a zoo.cfg into the directory `out`, without a running ZooKeeper."""
    command = [programs.tenure(), "zk", "convert-config", sandbox.write("zoo.cfg", text)]
    return run(*command, "--zookeeper-version=3.8.4", *options, cwd=sandbox.path)


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        ("sessionRequireClientSASLAuth=true", "sasl"),
        ("minSessionTimeout=9000\nmaxSessionTimeout=8000", "session-timeout"),
        ("security.auth_to_local=RULE:", "auth-to-local"),
        (
            "secureClientPort=2\nssl.clientAuth=none\nssl.keyStore.location=mixed.pem",
            "server.key: the key does not match",
        ),
    ],
)
def test_nothing_is_written_that_a_member_would_refuse(sandbox, lines, message):
    for name in ("one", "two"):
        x509.issue(sandbox.path, name, issuer=name)
    sandbox.write(
        "mixed.pem", "".join((sandbox.path / it).read_text() for it in ("one.crt", "two.pem"))
    )
    with pytest.raises(CommandFailed, match=f"a member would not start.*{message}"):
        convert_text(sandbox, f"clientPort=1\n{lines}", "--output=out")
    assert not (sandbox.path / "out").exists()


def test_cluster_commands_do_not_take_one_member_for_another(sandbox):
    """Members on several hosts all advertise the same loopback URL, unless --etcd-host is set."""
    cluster = Cluster(sandbox, 2)
    first = cluster.members[0]
    cluster.start(f"--advertise-client-urls={first.url}")
    for command in (["endpoint", "health"], ["status"], ["hash"], ["defrag"]):
        with pytest.raises(CommandFailed) as failure:
            first.ctl(*command, "--cluster")
        assert "another member responds at the URL of member" in str(failure.value)
