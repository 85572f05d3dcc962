"""How the cost of a put grows with keys, members and value size.

Every key is put once, and then 256 clients overwrite random keys. A round takes five minutes and
4 GB.
"""

from functools import partial

from bench.generators import own_load
from bench.rounds import add_rounds, positive, run_rounds, table
from bench.servers import new_cluster


def add_arguments(parser):
    add_rounds(parser, rounds=1, seconds=4)
    keys = [10_000, 100_000, 1_000_000, 10_000_000]
    parser.add_argument("--keys", type=positive, nargs="+", default=keys, help="sizes of the state")


def main(options):
    setups = [(1, keys, 64) for keys in options.keys]
    setups += [(members, 10_000, 256) for members in (3, 5, 7)]
    setups += [(3, 1000, value_bytes) for value_bytes in (64, 4096, 65536)]
    rows = []
    for setup in setups:
        results = run_rounds(options.rounds, ["Tenure"], partial(measure, options.seconds, *setup))
        rows.append([*setup, results.median("ops/s", "Tenure"), results.median("CPU", "Tenure")])
    headings = ["members", "keys", "bytes of a value", "puts /s", "CPU of all members, µs a put"]
    print(table(headings, rows, labels=0))


def measure(seconds, members, keys, value_bytes, sandbox, system):
    cluster = new_cluster(sandbox, system, members, "--quota-backend-bytes=-1").start()
    state = ["--fill", f"--key-space={keys}", f"--value-bytes={value_bytes}"]
    return own_load(cluster, seconds, "put", *state, "--clients=256", "--connections=21")
