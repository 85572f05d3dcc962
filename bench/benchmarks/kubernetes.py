"""Latency through an unchanged kube-apiserver, beside etcd.

Each second has about 50 lease updates, 10 pods that are created and deleted, and 20 consistent
LISTs. Afterwards, one client alternates a lease update with a GET or a DELETE of another resource.
These wait until kube-apiserver's cache knows that it has seen the update's revision.

kube-apiserver 1.38 is built from its source, which takes a quarter of an hour the first time.
"""

import time
from functools import partial

from bench.rounds import add_rounds, parse_figures, run_rounds
from bench.servers import SYSTEMS, cpu_seconds, new_cluster
from tests.harness import programs
from tests.harness.apiserver import ApiServer
from tests.harness.processes import output

LATENCIES = [
    f"{request}, {statistic}"
    for request in ("consistent LIST", "lease update", "pod created and deleted")
    for statistic in ("median", "p99")
]
AFTER_A_WRITE = [
    f"{request} after another write, {statistic}"
    for request in ("GET", "DELETE")
    for statistic in ("median", "p99")
]


def add_arguments(parser):
    add_rounds(parser, seconds=15)


def main(options):
    programs.debian("openssl")
    programs.newest_apiserver()
    results = run_rounds(options.rounds, SYSTEMS, partial(measure, options.seconds))
    print(results.table(SYSTEMS, baseline="etcd", heading="ms"))


def measure(seconds, sandbox, system):
    generator = programs.go("bench", "./kubernetes")
    cluster = new_cluster(sandbox, system).start()
    apiserver = ApiServer(sandbox, cluster.endpoints, program=programs.newest_apiserver())
    time.sleep(5)
    members_before, apiserver_before = cpu_seconds(cluster), apiserver.process.cpu_seconds()
    figures = parse_figures(output(generator, apiserver.url, seconds), LATENCIES) | {
        "CPU time of the members": (cpu_seconds(cluster) - members_before) * 1000,
        "CPU time of kube-apiserver": (apiserver.process.cpu_seconds() - apiserver_before) * 1000,
    }
    return figures | parse_figures(output(generator, apiserver.url, "after-write"), AFTER_A_WRITE)
