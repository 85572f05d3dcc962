"""Moderate loads beside etcd, with mutual TLS on both ports, logins and health probes.

Each row has its target, as a ratio to etcd. The rows for memory, the snapshot and the compaction
are measured as in `bench/run headline`. The watchers get 50 puts of 700 bytes a second.
"""

import argparse
import re
from collections.abc import Iterator
from functools import partial

from bench.benchmarks import headline
from bench.deployment import start_deployed
from bench.generators import stock
from bench.rounds import add_rounds, run_rounds, table
from bench.servers import SYSTEMS
from tests.harness.sandbox import Sandbox

Figures = Iterator[tuple[str, float]]

PUT_RATE = 500
EVENT_RATE = 50
PUT_CPU = f"CPU time per put at {PUT_RATE} a second, µs"
LATENCIES = {kind: f"Latency of one client's {kind}, ms" for kind in ("put", "get", "keep-alive")}
EVENT_CPU = {count: f"CPU time per event for {count:,} watchers, µs" for count in (200, 1000)}
TARGETS = {
    PUT_CPU: 0.35,
    LATENCIES["put"]: 0.45,
    LATENCIES["get"]: 0.5,
    **dict.fromkeys(EVENT_CPU.values(), 0.4),
    headline.MEMORY: 0.6,
    headline.SNAPSHOT: 0.5,
    headline.COMPACTION: 0.5,
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_rounds(parser, seconds=5)
    text = "select among requests, watches and state"
    parser.add_argument("--only", type=re.compile, default="", metavar="REGEX", help=text)


def main(options: argparse.Namespace) -> None:
    measurements = {
        "requests": partial(measure_requests, options.seconds),
        "watches": measure_watches,
        "state": measure_state,
    }
    selected = [it for name, it in measurements.items() if options.only.search(name)]
    results = run_rounds(options.rounds, SYSTEMS, *selected)
    rows = [
        [row, *results.medians(row, SYSTEMS), results.ratio(row), TARGETS.get(row)]
        for row in results.values
    ]
    print(table(["", *SYSTEMS, "ratio", "target"], rows))


def measure_requests(seconds: int, sandbox: Sandbox, system: str) -> Figures:
    cluster = start_deployed(sandbox, system)
    stock(cluster, "fill", 10_240, 256)
    follower = cluster.followers()[0]
    for kind, row in LATENCIES.items():
        yield row, float(stock(cluster, "latency", kind, 1, member=follower))
    yield PUT_CPU, float(stock(cluster, "paced", PUT_RATE, seconds, cluster.pids).split()[-1])


def measure_watches(sandbox: Sandbox, system: str) -> Figures:
    cluster = start_deployed(sandbox, system)
    for count, row in EVENT_CPU.items():
        yield row, float(stock(cluster, "fleet", count, EVENT_RATE, cluster.pids).split()[1])


def measure_state(sandbox: Sandbox, system: str) -> Figures:
    yield from headline.measure_state_of(start_deployed(sandbox, system))
