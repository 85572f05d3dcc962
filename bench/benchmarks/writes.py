"""The CPU time of a write on three members: at a moderate rate, and at saturation.

At 500 puts a second, each put is a round of replication of its own. At saturation, the event loop
and the checkpoints' thread limit a cluster, however many cores it has. That load is the heartbeats
of Kubernetes' nodes, with a watcher at each member.
"""

from functools import partial

from bench.generators import stock
from bench.rounds import add_rounds, parse_figures, positive, run_rounds
from bench.servers import LARGE_QUOTA, OTHER_BUILD, add_other_build, new_cluster

MEMBERS = 3
RATE = 500
HEARTBEATS_PER_NODE = 3
PACED_FIGURES = [f"at {RATE} puts /s: {it}, µs" for it in ("median", "p99", "CPU time per put")]
SATURATED_FIGURES = [
    "heartbeats /s",
    "CPU time per heartbeat, µs",
    "of which the busiest event loop",
    "of which the busiest checkpoints' thread",
]


def add_arguments(parser):
    add_rounds(parser, seconds=10)
    add_other_build(parser)
    parser.add_argument("--nodes", type=positive, default=100_000, help="number of nodes")


def main(options):
    baseline = OTHER_BUILD if options.other_build else None
    systems = ["Tenure", baseline] if baseline else ["Tenure"]
    measurements = [partial(measure, options) for measure in (measure_paced, measure_saturated)]
    print(run_rounds(options.rounds, systems, *measurements).table(systems, baseline))


def start(options, sandbox, system):
    other_build = options.other_build
    return new_cluster(sandbox, system, MEMBERS, LARGE_QUOTA, other_build=other_build).start()


def measure_paced(options, sandbox, system):
    cluster = start(options, sandbox, system)
    text = stock(cluster, "paced", RATE, options.seconds, cluster.pids)
    return parse_figures(text, PACED_FIGURES)


def measure_saturated(options, sandbox, system):
    cluster = start(options, sandbox, system)
    text = stock(cluster, "heartbeats", options.nodes, HEARTBEATS_PER_NODE, MEMBERS, cluster.pids)
    return parse_figures(text, SATURATED_FIGURES)
