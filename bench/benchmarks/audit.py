"""The CPU time per put with and without the audit log.

Three members serve etcd's Go client. Fails if the audit log loses a line.
"""

import re
from functools import partial

from bench.generators import stock_load, stock_program
from bench.rounds import add_rounds, run_rounds
from bench.servers import cpu_seconds
from tests.harness.cluster import Cluster

AUDITED, PLAIN = VARIANTS = ["with the audit log", "without"]


def add_arguments(parser):
    add_rounds(parser, rounds=5, seconds=4)


def main(options):
    stock_program()
    measurements = [partial(measure, clients, options.seconds) for clients in (1, 256)]
    results = run_rounds(options.rounds, VARIANTS, *measurements)
    print(results.table(VARIANTS, baseline=PLAIN, heading="CPU time per put, µs"))


def measure(clients, seconds, sandbox, variant):
    cluster = Cluster(sandbox)
    if variant == AUDITED:
        for member in cluster.members:
            member.flags.append(f"--audit-log-path={sandbox.path}/audit-{member.name}")
    before = cpu_seconds(cluster.start())
    stock_load(cluster, "put", clients, seconds)
    used = cpu_seconds(cluster) - before
    if variant == AUDITED:
        assert total(cluster, "tenure_audit_lost_lines_total") == 0, "the audit log has lost lines"
    puts = total(cluster, 'grpc_server_handled_total.*"OK".*"Put"')
    return {f"{clients} in flight": used * 1e6 / puts}


def total(cluster, pattern):
    """Returns the sum of all members' metrics whose names match."""
    metrics = [metric for member in cluster.members for metric in member.metrics().items()]
    values = [value for name, value in metrics if re.match(pattern, name)]
    assert values, f"no metric matches {pattern}"
    return sum(values)
