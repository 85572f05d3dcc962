"""Throughput, latency and CPU time of nine loads, beside etcd.

Three members of each system serve etcd's Go client. A round takes three minutes.
"""

import sys
from functools import partial
from typing import NamedTuple

from bench.generators import own_load, stock_load
from bench.rounds import add_rounds, bold, positive, run_rounds, table
from bench.servers import LARGE_QUOTA, OTHER_BUILD, SYSTEMS, add_other_build, new_cluster
from tests.harness import programs


class Workload(NamedTuple):
    name: str
    kind: str
    clients: int
    # The arguments of `tenure bench` for the same load, if it has one.
    own_arguments: str | None
    value_bytes: int = 256


WORKLOADS = [
    Workload("put, 1 client", "put", 1, "put"),
    Workload("put, 64 clients", "put", 64, "put"),
    Workload("put, 256 clients", "put", 256, "put"),
    Workload("linearizable get, 256 clients", "get", 256, "get"),
    Workload("serializable get, 64 clients", "serializable", 64, "get --serializable"),
    Workload("80 gets to 20 puts, 256 clients", "mixed", 256, "mixed"),
    Workload("compare-and-put, 64 clients", "compare-and-put", 64, "txn"),
    Workload("put of 8 KiB, 64 clients", "put", 64, "put --value-bytes=8192", 8192),
    Workload("Kubernetes, 64 clients", "kubernetes", 64, None, 8192),
]


def add_arguments(parser):
    add_rounds(parser, seconds=4)
    add_other_build(parser)
    parser.add_argument("--only", metavar="TEXT", help="only the loads with TEXT in their name")
    parser.add_argument("--tls", action="store_true", help="mutual TLS for clients and peers")
    parser.add_argument("--delay-us", type=positive, help="delay of each peer message and fsync")


def main(options):
    systems = [*SYSTEMS, OTHER_BUILD] if options.other_build else SYSTEMS
    workloads = [it for it in WORKLOADS if (options.only or "") in it.name]
    if not workloads:
        sys.exit(f"no load has {options.only!r} in its name")
    rows = []
    for workload in workloads:
        results = run_rounds(options.rounds, systems, partial(measure, options, workload))
        headings, figures = zip(*columns(results, systems), strict=True)
        rows.append([workload.name, *figures])
    print(table(["load", *headings], rows))


def columns(results, systems):
    yield "ops/s", results.median("ops/s", "Tenure")
    yield "etcd", results.median("ops/s", "etcd")
    yield "p50 ratio", results.ratio("p50")
    yield "p99 ratio", results.ratio("p99")
    yield "CPU per op, µs", results.median("CPU", "Tenure")
    yield "etcd", results.median("CPU", "etcd")
    yield "CPU ratio", bold(results.ratio("CPU"))
    yield "own generator", results.ratio("own generator")
    if OTHER_BUILD in systems:
        yield OTHER_BUILD, results.ratio("CPU", OTHER_BUILD)
    yield "event loop, µs", results.median("event loop", "Tenure")


def measure(options, workload, sandbox, system):
    _, kind, clients, own_arguments, value_bytes = workload
    cluster = new_cluster(
        sandbox, system, 3, LARGE_QUOTA, other_build=options.other_build, tls=options.tls
    )
    if options.delay_us:
        add_delay(cluster, options.delay_us)
    figures = stock_load(cluster.start(), kind, clients, options.seconds, value_bytes)
    if own_arguments and system in SYSTEMS and not (options.tls or options.delay_us):
        arguments = [*own_arguments.split(), f"--clients={clients}", "--connections=8"]
        figures["own generator"] = own_load(cluster, options.seconds, *arguments)["CPU"]
    return figures


def add_delay(cluster, delay_us):
    """Delays each member's peer messages with a proxy, and its fsyncs with strace."""
    programs.debian("strace")
    proxy = [programs.tenure(), "bench", "proxy", f"--delay-us={delay_us}"]
    # With -D, the member keeps the id of the process that we start.
    strace = "strace -D -f --seccomp-bpf -qqq -o /dev/null -e trace=fsync,fdatasync".split()
    strace += ["-e", f"inject=fsync,fdatasync:delay_exit={delay_us}"]
    for member in cluster.members:
        address = cluster.sandbox.address()
        target = f"127.0.0.1:{member.peer_port}"
        cluster.sandbox.start(f"proxy-{member.name}", *proxy, address, target)
        member.peer_url = f"{cluster.scheme}://{address}"
        member.command = [*strace, *member.command]
