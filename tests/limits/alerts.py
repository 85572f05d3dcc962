"""Evaluates Tenure's alerting rules and etcd's stock alert on a member's metrics. Needs Go."""

import functools
import json
import re
from pathlib import Path

import yaml

from tests.harness import programs
from tests.harness.debian import unpacked
from tests.harness.processes import ROOT, output, run

STOCK_ALERT = "etcdDatabaseQuotaLowSpace"
SPACE_METRICS = ("etcd_mvcc_db", "etcd_server_quota", "tenure_space")


@functools.cache
def _stock_rules():
    module = f"go.etcd.io/etcd/v3@v{programs.REFERENCE_ETCD}"
    source = json.loads(output("go", "mod", "download", "-json", module))["Dir"]
    mixin = Path(source, "contrib/mixin/alerts/alerts.libsonnet").read_text()
    expression = re.search(rf"alert: '{STOCK_ALERT}'.*\n.*\n(.*)", mixin)[1]
    rule = {"alert": STOCK_ALERT, "expr": expression.replace("%(etcd_selector)s", "")}
    return yaml.safe_dump({"groups": [{"name": "etcd", "rules": [rule]}]})


def _constant_series(metric, value):
    name, _, labels = metric.removesuffix("}").partition("{")
    return {"series": f'{name}{{job="tenure",{labels}}}', "values": f"{value:f}+0x20"}


def check_alerts(sandbox, metrics, expected):
    """Asserts that exactly the `expected` alerts fire if `metrics` last for 20 minutes."""
    rule_files = [
        str(sandbox.write("etcd.rules.yml", _stock_rules())),
        str(ROOT / "packaging/prometheus/tenure.rules.yml"),
    ]
    series = [_constant_series(it, metrics[it]) for it in metrics if it.startswith(SPACE_METRICS)]
    query = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "20m",
        "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in expected],
    }
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [query]}
    path = sandbox.write("test.yml", yaml.safe_dump({"rule_files": rule_files, "tests": [test]}))
    run(unpacked("prometheus") / "promtool", "test", "rules", path)
