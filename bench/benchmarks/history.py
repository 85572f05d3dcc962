"""The cost of a long history: its memory, and the pause of its compaction.

etcd's Go client sends the heartbeats of Kubernetes' nodes to one member, as fast as it can. Then it
compacts all but the last two heartbeats of each node, while another client puts. A round of three
million revisions takes three minutes.
"""

from functools import partial

from bench.generators import stock
from bench.rounds import MIB, add_rounds, positive, run_rounds
from bench.servers import OTHER_BUILD, add_other_build, new_cluster

KEPT_HEARTBEATS = 2


def add_arguments(parser):
    add_rounds(parser)
    add_other_build(parser)
    parser.add_argument("--nodes", type=positive, default=100_000, help="number of keys")
    text = "number of revisions that are compacted"
    parser.add_argument("--revisions", type=positive, default=3_000_000, help=text)


def main(options):
    baseline = OTHER_BUILD if options.other_build else None
    systems = ["Tenure", baseline] if baseline else ["Tenure"]
    results = run_rounds(options.rounds, systems, partial(measure, options))
    print(results.table(systems, baseline))


def measure(options, sandbox, system):
    flag = "--quota-backend-bytes=-1"
    cluster = new_cluster(sandbox, system, 1, flag, other_build=options.other_build).start()
    heartbeats = options.revisions // options.nodes + KEPT_HEARTBEATS
    stock(cluster, "heartbeats", options.nodes, heartbeats, 0, cluster.pids)
    yield "anonymous memory, MiB", cluster.members[0].process.memory_bytes("RssAnon") / MIB
    kept = KEPT_HEARTBEATS * options.nodes
    yield "longest put during the compaction, ms", float(stock(cluster, "compaction", kept))
