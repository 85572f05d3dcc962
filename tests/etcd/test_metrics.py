"""Tenure's metrics and alerts, as Prometheus reads them."""

import json
import re

from tests.etcd.scripts import SCRIPTS
from tests.etcd.transcript import Recorder
from tests.harness import programs
from tests.harness.debian import unpacked
from tests.harness.processes import ROOT, output, run
from tests.harness.waiting import eventually

RULES = ROOT / "packaging/prometheus/tenure.rules.yml"
# etcd exports these metrics only after the first failure to send, or the first probe.
LATE_IN_ETCD = ("etcd_network_peer_sent_failures", "etcd_network_peer_round_trip")


def promtool(*arguments, **options):
    return run(unpacked("prometheus") / "promtool", *arguments, **options).stdout


def metric_families(recorder, system):
    program = programs.go("tests", "./etcd/families")
    with recorder.transcript(system, programs.etcdctl()) as transcript:
        # Some metrics appear only after their first use.
        for script in SCRIPTS:
            script(transcript)
        return set(output(program, f"http://{transcript.first}/metrics").splitlines())


def test_metrics_have_the_types_and_labels_of_etcd(sandbox):
    """Each metric that is not Tenure's own exists in etcd, with the same type and labels."""
    recorder = Recorder(sandbox)
    ours = {it for it in metric_families(recorder, "tenure") if not it.startswith(LATE_IN_ETCD)}
    assert any(family.startswith("etcd_") for family in ours)
    assert ours <= metric_families(recorder, "etcd")


def test_alerts_fire_when_they_should():
    """The alert rules are valid, and pass their unit tests."""
    promtool("check", "rules", RULES)
    promtool("test", "rules", "tenure.test.yml", cwd=RULES.parent)


def test_prometheus_scrapes_a_cluster(sandbox, cluster):
    """Prometheus, with the alert rules, finds three connected members and one leader."""
    targets = [member.address for member in cluster.members]
    config = {
        "global": {"scrape_interval": "1s"},
        "rule_files": [str(RULES)],
        "scrape_configs": [{"job_name": "tenure", "static_configs": [{"targets": targets}]}],
    }
    address = sandbox.address()
    sandbox.start(
        "prometheus",
        unpacked("prometheus") / "prometheus",
        f"--config.file={sandbox.write('prometheus.yml', json.dumps(config))}",
        f"--storage.tsdb.path={sandbox.path / 'series'}",
        f"--web.listen-address={address}",
    )
    query = (
        "count(up == 1) == 3 and sum(etcd_server_is_leader) == 1"
        " and sum(etcd_network_active_peers) == 6"
    )
    eventually(
        "Prometheus has scraped all members",
        lambda: "=> 3 " in promtool("query", "instant", f"http://{address}", query),
        seconds=60,
        interval=0.5,
    )


def test_own_metrics_follow_the_conventions(cluster):
    """Tenure's own metrics pass the lints of promtool, which some of etcd's names do not."""
    for member in cluster.members:
        own = re.findall(r"(?m)^(?:# [A-Z]+ )?tenure_.*\n", member.get("/metrics").text)
        assert own
        promtool("check", "metrics", input="".join(own))
