"""The continuous backup's CPU cost, lost writes and replay speed.

Three members write an encrypted backup to a directory, while 256 stock clients put.
"""

import base64
import os
import random
import re
import statistics
import time
from datetime import datetime
from functools import partial

from bench.generators import stock_load, stock_program
from bench.rounds import add_rounds, run_rounds, table
from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import output

PLAIN, BACKED_UP = VARIANTS = ["without a backup", "with a backup"]
CLIENTS = 256
LOST = "writes lost when all members are destroyed under load"
REPLAYED = "entries replayed in a second"


def add_arguments(parser):
    add_rounds(parser, seconds=15)


def main(options):
    results = run_rounds(options.rounds, VARIANTS, partial(measure, options.seconds))
    rates = zip(results.values[REPLAYED][BACKED_UP], results.values["ops/s"][PLAIN], strict=True)
    speedup = statistics.median(replayed / puts for replayed, puts in rates)
    cost = results.ratio("CPU", BACKED_UP, PLAIN)
    rows = [
        ["CPU per put with a backup, as a ratio to that without", cost],
        [f"{LOST}, in the worst round, s", max(results.values[LOST][BACKED_UP])],
        [REPLAYED, results.median(REPLAYED, BACKED_UP)],
        ["the same, as a ratio to the cluster's puts a second", speedup],
    ]
    print(table(["", "Tenure"], rows))


def measure(seconds, sandbox, variant):
    if variant == PLAIN:
        return stock_load(Cluster(sandbox).start(), "put", CLIENTS, seconds)
    bucket = sandbox.path / "bucket"
    bucket.mkdir()
    key = sandbox.write("key", base64.b64encode(os.urandom(32)).decode())
    flags = [f"--backup-url=file://{bucket}", f"--backup-key-file={key}"]
    cluster = Cluster(sandbox, 3, *flags).start()
    figures = stock_load(cluster, "put", CLIENTS, seconds)
    return figures | {LOST: lost_seconds(cluster, flags), REPLAYED: replay_rate(bucket, flags)}


def lost_seconds(cluster, flags):
    """Destroys all members at a random moment under load, and returns the backup's age then."""
    puts = ["load", "put", CLIENTS, 256, 60, cluster.pids]
    load = cluster.sandbox.start("load", stock_program(), cluster.endpoints, *puts)
    time.sleep(random.uniform(3, 8))
    load.check_running()
    destroyed = time.time()
    cluster.wipe()
    load.kill()
    last_range = output(programs.tenure(), "backup", "list", *flags).splitlines()[-1]
    _timeline, _start, end, *_ = last_range.split()
    return destroyed - datetime.fromisoformat(end).timestamp()


def replay_rate(bucket, flags):
    # With only the first snapshot, the whole log is replayed.
    for snapshot in sorted(bucket.glob("*/base-*"))[1:]:
        snapshot.unlink()
    began = time.monotonic()
    report = output(programs.tenure(), "backup", "verify", *flags)
    first_index, last_index, *_ = map(int, re.findall(r"@(\d+)", report))
    return (last_index - first_index) / (time.monotonic() - began)
