"""The steps of docs/start/from-zookeeper.md on an ensemble with TLS and Kerberos."""

import pytest

from tests.harness import programs
from tests.harness.certificates import Certificates
from tests.harness.processes import CommandFailed
from tests.harness.waiting import eventually
from tests.harness.zookeeper import Ensemble, four_letter_word
from tests.zookeeper import wire
from tests.zookeeper.kerberos.realm import DIRECTORY, SERVICE, Realm
from tests.zookeeper.kerberos.test_kerberos import PROVIDER
from tests.zookeeper.stores import convert, tls_settings, write_stores
from tests.zookeeper.test_applications import Kafka
from tests.zookeeper.test_conversion import NETTY
from tests.zookeeper.test_export import start_on_export
from tests.zookeeper.test_migration import PORT_OFFSET
from tests.zookeeper.tools import zk

NETTY_CLIENT = "org.apache.zookeeper.ClientCnxnSocketNetty"


def owners(address):
    """Returns the owner and the creation zxid of each ephemeral znode."""
    session = wire.Session(address)
    lines = four_letter_word(address, "dump").splitlines()
    stats = {it[1:]: session.call(wire.EXISTS, it[1:], False)[0] for it in lines if it[:2] == "\t/"}
    return {path: (stat["owner"], stat["czxid"]) for path, stat in stats.items()}


@pytest.mark.timeout(1800)
def test_kafka_and_a_leader_latch_keep_their_sessions(sandbox, monkeypatch):
    realm = Realm(sandbox, monkeypatch)
    certificates = Certificates(sandbox.path)
    stores = write_stores(certificates, "jks")
    tls = tls_settings("ssl", stores)
    config = tls | tls_settings("ssl.quorum", stores)
    config |= {"sslQuorum": "true", "client.portUnification": "true", "serverCnxnFactory": NETTY}
    config |= {f"kerberos.remove{it}FromPrincipal": "true" for it in ("Host", "Realm")}
    # ZooKeeper registers this provider by itself only if it has a `secureClientPort`.
    config["authProvider.x509"] = "org.apache.zookeeper.server.auth.X509AuthenticationProvider"
    properties = [PROVIDER, *realm.jvm_options("Server", SERVICE)]
    zookeeper = Ensemble(sandbox, 3, *properties, config=config).start()
    servers = zookeeper.connect_string

    realm.add("kafka/broker")
    realm.add("app")
    kafka_tls = [f"zookeeper.{name.lower()}={value}" for name, value in tls.items()]
    kafka_tls += ["zookeeper.ssl.client.enable=true", f"zookeeper.clientCnxnSocket={NETTY_CLIENT}"]
    kafka = Kafka(
        sandbox,
        servers,
        jvm_options=realm.jvm_options("Client", "kafka/broker"),
        properties=[*kafka_tls, "zookeeper.set.acl=true", "zookeeper.session.timeout.ms=18000"],
    )
    kafka.topics("--create", "--topic=one", "--partitions=4", "--replication-factor=2")
    kafka.produce("one", range(100))
    assert "sasl:kafka:" in zk(servers, "get-acl", "/kafka/controller")
    java = ["java", "-cp", programs.class_path("zookeeper"), *realm.jvm_options("Client", "app")]
    java += [f"-Dzookeeper.{name}={value}" for name, value in tls.items()]
    java += ["-Dzookeeper.client.secure=true", f"-Dzookeeper.clientCnxnSocket={NETTY_CLIENT}"]
    latches = []
    for number in range(2):
        latches.append(sandbox.start(f"latch{number}", *java, DIRECTORY / "Latch.java", servers))
        latches[-1].wait_for_log("joined")
    address = zookeeper.members[0].zookeeper_address
    expected = owners(address)
    assert len(expected) == 5
    epoch = kafka.znode("controller_epoch")

    ports = {name: sandbox.port(21) for name in ("peer", "etcd", "import")}
    options = [f"--{name}-port={port}" for name, port in ports.items()]
    members = []
    for server in zookeeper.members:
        report, command = convert(server, *properties, *options)
        members.append(sandbox.start(f"tenure{server.id}", *command))
    print(report)
    for member in members:
        member.wait_for_log("ready to serve")
    migrate = [
        f"127.0.0.1:{ports['import']}",
        "migrate",
        *(it.data_dir for it in zookeeper.members),
    ]
    migrate += ["--config", zookeeper.members[0].data_dir / "zoo.cfg"]
    migrate += [f"--rehearsal-port-offset={PORT_OFFSET}"]
    with pytest.raises(CommandFailed, match=r"nothing has been changed.*over TLS"):
        zk(*migrate, "--dry-run")
    migrate += ["--ca-file", certificates.ca, "--cert-file", certificates.cert]
    migrate += ["--key-file", certificates.key]
    with pytest.raises(CommandFailed, match=r"nothing has been changed.*--keytab"):
        zk(*migrate, "--dry-run")
    migrate += ["--keytab", realm.keytab]
    print(zk(*migrate, "--dry-run"))
    stop = f"kill -9 {zookeeper.pids.replace(',', ' ')}; sleep 1"
    print(zk(*migrate, "--cutover-command", stop))

    for latch in latches:
        latch.wait_for_log("RECONNECTED")
    assert "tenure" in four_letter_word(address, "srvr")
    # A new topic needs the controller's watch, and its ACL needs the brokers' identity.
    kafka.topics("--create", "--topic=two", "--partitions=2", "--replication-factor=2")
    kafka.produce("two", range(10))
    kafka.produce("one", range(100, 200))
    assert sorted(kafka.consume("one", 200)) == list(range(200))
    assert "sasl:kafka:" in zk(servers, "get-acl", "/kafka/brokers/topics/two")
    assert owners(address) == expected
    assert kafka.znode("controller_epoch") == epoch
    assert all("LOST" not in latch.log() for latch in latches)
    assert all("Session expired" not in broker.log() for broker in kafka.brokers.values())
    assert latches[0].log().rsplit("RECONNECTED", 1)[1].split() == ["leads"]
    assert "leads" not in latches[1].log()

    # The second participant's watch has survived too.
    latches[0].kill()
    eventually("the second participant leads", lambda: "leads" in latches[1].log())

    # The way back, with a session that has begun on Tenure.
    latches.append(sandbox.start("latch2", *java, DIRECTORY / "Latch.java", servers))
    latches[-1].wait_for_log("joined")
    expected = owners(address)
    [password] = sandbox.path.glob("**/root.password")
    export = ["export", f"--endpoints=127.0.0.1:{ports['etcd']}", "--user=root"]
    print(
        zk(address, *export, f"--password-file={password}", "--output", sandbox.path / "exported")
    )
    start_on_export(zookeeper)
    kafka.topics("--create", "--topic=three", "--partitions=2", "--replication-factor=2")
    kafka.produce("three", range(10))
    assert "tenure" not in four_letter_word(address, "srvr")
    assert owners(address) == expected
    assert kafka.znode("controller_epoch") == epoch
    eventually("the latch leads again", lambda: latches[1].log().count("leads") == 2)
    assert all("LOST" not in latch.log() for latch in latches)
    assert all("Session expired" not in broker.log() for broker in kafka.brokers.values())
