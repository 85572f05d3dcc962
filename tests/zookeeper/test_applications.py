"""Patroni and Kafka on three servers. First the leader is killed, and then one of their own."""

import json

from tests.harness import programs
from tests.harness.patroni import Patroni
from tests.harness.processes import output
from tests.harness.waiting import eventually
from tests.zookeeper.tools import zk


def test_patroni(sandbox, ensemble):
    """The primary outlives the leader, and the replica takes over when the primary dies."""
    store = {"zookeeper": {"hosts": ensemble.connect_string.split(",")}}
    primary = Patroni(sandbox, "pg1", store, retry_timeout=8)
    eventually("Patroni has a primary", lambda: primary.has_role("primary"))
    replica = Patroni(sandbox, "pg2", store, retry_timeout=8)
    eventually("Patroni has a replica", lambda: replica.has_role("replica"))

    ensemble.leader().kill()
    before = primary.rounds_as_leader()
    eventually(
        "the primary keeps its lock for longer than its session timeout",
        lambda: primary.rounds_as_leader() > before + 12,
    )
    assert "demot" not in primary.process.log().lower()

    primary.kill()
    eventually("the replica takes over", lambda: replica.has_role("primary"))


class Kafka:
    """The running brokers 1 and 2, and their command-line tools.

    The brokers get further `jvm_options` and `properties`. `znode` uses `tenure zk` at `plain`, or
    else at the brokers' `servers`.
    """

    def __init__(self, sandbox, servers, *, plain=None, jvm_options=(), properties=()):
        self.servers = servers
        self.plain = plain or servers
        self.jvm_options = jvm_options
        self.properties = properties
        self.java = ["java", "-XX:TieredStopAtLevel=1", "-Xmx512m"]
        self.java += ["-cp", programs.class_path("kafka")]
        self.addresses = {number: sandbox.address() for number in (1, 2)}
        self.brokers = {number: self._start(sandbox, number) for number in self.addresses}
        eventually(
            "the brokers are registered",
            lambda: all(self.znode(f"brokers/ids/{number}") for number in self.brokers),
        )

    def znode(self, path):
        return json.loads(zk(self.plain, "get", f"/kafka/{path}"))

    def controller(self):
        return self.znode("controller")["brokerid"]

    def topics(self, *arguments):
        self._tool("org.apache.kafka.tools.TopicCommand", *arguments)

    def produce(self, topic, numbers):
        lines = "".join(f"{number}\n" for number in numbers)
        self._tool("kafka.tools.ConsoleProducer", "--topic", topic, input=lines)

    def consume(self, topic, count):
        main = "org.apache.kafka.tools.consumer.ConsoleConsumer"
        options = ["--from-beginning", f"--max-messages={count}", "--timeout-ms=60000"]
        return [int(line) for line in self._tool(main, "--topic", topic, *options).splitlines()]

    def _tool(self, main, *arguments, **options):
        brokers = ",".join(self.addresses.values())
        return output(*self.java, main, "--bootstrap-server", brokers, *arguments, **options)

    def _start(self, sandbox, number):
        properties = [
            f"broker.id={number}",
            f"listeners=PLAINTEXT://{self.addresses[number]}",
            f"log.dirs={sandbox.path}/kafka{number}",
            f"zookeeper.connect={self.servers}/kafka",
            "zookeeper.session.timeout.ms=10000",
            "offsets.topic.replication.factor=1",
            "offsets.topic.num.partitions=2",
            *self.properties,
        ]
        path = sandbox.write(f"kafka{number}.properties", "\n".join(properties))
        return sandbox.start(f"kafka{number}", *self.java, *self.jvm_options, "kafka.Kafka", path)


def test_kafka(sandbox, ensemble):
    """The controller outlives the leader, another broker succeeds it, and no message is lost."""
    kafka = Kafka(sandbox, ensemble.connect_string)
    kafka.topics("--create", "--topic=one", "--partitions=4", "--replication-factor=2")
    kafka.produce("one", range(100))
    controller = kafka.controller()
    epoch = kafka.znode("controller_epoch")

    ensemble.leader().kill()
    kafka.topics("--create", "--topic=two", "--partitions=2", "--replication-factor=2")
    kafka.topics("--delete", "--topic=two")
    assert kafka.znode("controller_epoch") == epoch

    kafka.brokers.pop(controller).kill()
    eventually("the other broker is the controller", lambda: kafka.controller() in kafka.brokers)
    kafka.produce("one", range(100, 200))
    assert sorted(kafka.consume("one", 200)) == list(range(200))
