"""The export of traces to a real OpenTelemetry Collector."""

import json
import secrets
import signal
import socket

import pytest
import yaml

from tests.harness import programs
from tests.harness.apiserver import ApiServer
from tests.harness.cluster import Cluster
from tests.harness.load import Load
from tests.harness.processes import run
from tests.harness.waiting import eventually


class Collector:
    """A running collector that writes all spans to a file."""

    def __init__(self, sandbox):
        program = programs.go("tests/traces/collector", ".")
        self.address = sandbox.address()
        self.file = sandbox.path / "spans.json"
        config = {
            "receivers": {"otlp": {"protocols": {"grpc": {"endpoint": self.address}}}},
            "exporters": {"file": {"path": str(self.file)}},
            "service": {"pipelines": {"traces": {"receivers": ["otlp"], "exporters": ["file"]}}},
        }
        path = sandbox.write("collector.yaml", yaml.dump(config))
        self.process = sandbox.start("collector", program, "--config", path)
        endpoint = tuple(self.address.split(":"))
        eventually("the collector listens", lambda: socket.create_connection(endpoint)).close()

    def spans(self):
        """Returns the spans so far, each with the name of its `service`."""
        return [
            span | {"service": attributes(resource["resource"])["service.name"]}
            # The last line may be incomplete.
            for line in self.file.read_text().split("\n")[:-1]
            for resource in json.loads(line)["resourceSpans"]
            for scope in resource["scopeSpans"]
            for span in scope["spans"]
        ]


def attributes(item):
    return {it["key"]: it["value"].get("stringValue") for it in item.get("attributes", [])}


def paths(spans, parent_id):
    """Yields the names of the spans on the path to each descendant of a span."""
    for span in spans:
        if span.get("parentSpanId") == parent_id:
            name = f"{span['service']}: {span['name']} {attributes(span).get('key', '')}".strip()
            yield [name]
            yield from ([name, *below] for below in paths(spans, span["spanId"]))


@pytest.fixture
def collector(sandbox):
    return Collector(sandbox)


def start_tracing_member(sandbox, collector):
    """Starts a member that traces every request, and gets its settings from a file."""
    cluster = Cluster(sandbox, 1, zookeeper=True)
    [member] = cluster.members
    config = {
        "data-dir": str(member.data_dir),
        "listen-client-urls": member.url,
        "listen-peer-urls": member.peer_url,
        "listen-zookeeper-urls": f"tcp://{member.zookeeper_address}",
        "enable-distributed-tracing": True,
        "distributed-tracing-address": collector.address,
        "distributed-tracing-service-name": "store",
        "distributed-tracing-instance-id": "from-file",
        "distributed-tracing-sampling-rate": 1_000_000,
    }
    cluster.start("--config-file", sandbox.write("member.yaml", yaml.dump(config)))
    return member


def test_a_trace_of_kubernetes_continues_in_tenure(sandbox, collector):
    """A trace leads from a request to kube-apiserver to the consensus on its transaction."""
    flags = ["--enable-distributed-tracing", f"--distributed-tracing-address={collector.address}"]
    cluster = Cluster(sandbox, 3, *flags).start()
    config = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "TracingConfiguration",
        "endpoint": collector.address,
    }
    config_file = sandbox.write("tracing.yaml", yaml.dump(config))
    api = ApiServer(sandbox, cluster.endpoints, f"--tracing-config-file={config_file}")
    trace_id, root_id = secrets.token_hex(16), secrets.token_hex(8)
    api.create_config_map("traced", headers={"traceparent": f"00-{trace_id}-{root_id}-01"})
    expected = [
        "apiserver: etcdserverpb.KV/Txn",
        "etcd: etcdserverpb.KV/Txn /registry/configmaps/default/traced",
        "etcd: consensus",
    ]

    def reaches_consensus():
        trace = [span for span in collector.spans() if span["traceId"] == trace_id]
        assert expected in [path[-3:] for path in paths(trace, root_id)]
        return True

    eventually("the trace reaches the consensus", reaches_consensus)
    # At the default sampling rate of 0, a member begins no trace of its own.
    assert all(it.get("parentSpanId") for it in collector.spans() if it["service"] == "etcd")


def test_the_last_spans_are_exported_with_keys_but_no_values(sandbox, collector):
    """A stopping member exports its spans, which have its configured names, but no value."""
    member = start_tracing_member(sandbox, collector)
    run(programs.tenure(), "zk", "--server", member.zookeeper_address, "create", "/traced-znode")
    member.ctl("put", b"binary\xff", "secret-value")
    member.stop()
    texts = ['"store"', '"from-file"', '"/traced-znode"', '"binary%FF"']
    eventually(
        f"the spans contain {texts}", lambda: all(it in collector.file.read_text() for it in texts)
    )
    assert "secret-value" not in collector.file.read_text()


@pytest.mark.parametrize("fault", [signal.SIGSTOP, signal.SIGKILL], ids=["frozen", "dead"])
def test_a_failed_collector_delays_nothing(sandbox, collector, fault):
    """Without a working collector, a member serves, warns once, and stops within 3 s."""
    collector.process.send_signal(fault)
    member = start_tracing_member(sandbox, collector)
    options = ["--serializable", "--key-space=100", "--clients=50"]
    load = Load(member.cluster, "get", *options, "--seconds=15", "--warm-up-seconds=0")
    load.process.finish()
    # The queue holds 4,096 traces.
    assert load.served() >= 6000
    assert member.process.stop(seconds=3) == 0
    assert member.log().count("dropped traces") == 1
