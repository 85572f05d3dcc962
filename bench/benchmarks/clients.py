"""Throughput with two stock clients, beside etcd.

The clients are the `etcd-client` crate and etcd's Go client. They share the cores with the members,
so the ratio depends on their own cost.
"""

from functools import partial

from bench.generators import go_client, stock_load
from bench.rounds import add_rounds, bold, run_rounds, spread, table
from bench.servers import SYSTEMS, new_cluster


def add_arguments(parser):
    add_rounds(parser, rounds=5, seconds=3)


def main(options):
    results = run_rounds(options.rounds, SYSTEMS, partial(measure, options.seconds))
    rows = []
    for load in results.values:
        ratios = [bold(results.ratio(load)), spread(results.ratios(load))]
        rows.append([*load, *results.medians(load, SYSTEMS), *ratios])
    headings = ["load", "clients", "library", "ops/s", "etcd", "ratio", "from round to round"]
    print(table(headings, rows, labels=3))


def measure(seconds, sandbox, system):
    cluster = new_cluster(sandbox, system).start()
    go_client(cluster.addresses, "fill")
    for load in [("put", 64), ("get", 256)]:
        yield (*load, "Rust"), stock_load(cluster, *load, seconds)["ops/s"]
        yield (*load, "Go"), float(go_client(cluster.addresses, "load", *load, seconds))
