"""Three members under more load than they can serve. Needs the release build and an idle machine.

Each case fails if the leader is deposed, if nothing of a heavy load is served, or if less than 90%
of a light load is. Rejected requests are expected. `-s` shows the generators' reports.
"""

import collections
import re
import signal
import time

import pytest

from tests.harness.cluster import Cluster
from tests.harness.elections import no_election
from tests.harness.load import Load
from tests.harness.sandbox import repeating

COMPACTION = "--auto-compaction-retention=2s"
LIGHT_RATE = 10
SMALL_PUTS = "put --connections=99 --value-bytes=64-1024"
LARGE_PUTS = "put --connections=9 --value-bytes=65536-262144 --key-space=100"
LARGEST_TXNS = "txn --clients=1000 --connections=1000 --key-space=10 --value-bytes=1572000"
LARGEST_RANGES = "range --clients=100 --connections=100 --key-space=100000 --range-keys=100000"


def start_load(cluster, name, seconds, arguments):
    return Load(cluster, *arguments.split(), f"--seconds={seconds}", name=name)


def start_light_load(cluster, seconds, options):
    arguments = f"put --connections=3 --rate={LIGHT_RATE} {options}"
    return start_load(cluster, "light", seconds, arguments)


def check_served(seconds, light, *heavy):
    assert light.served() >= 0.9 * LIGHT_RATE * seconds
    for load in heavy:
        assert load.served() > 0


def capacity(cluster, seconds, arguments):
    """Returns the requests per second of a closed loop, in which no request may fail."""
    load = start_load(cluster, "capacity", seconds, arguments)
    print(load.process.finish())
    return int(load.figure("throughput"))


def print_put_latencies(cluster):
    buckets = collections.Counter()
    for member in cluster.members:
        for name, count in member.metrics().items():
            if name.startswith("grpc_server_handling_seconds_bucket") and '"Put"' in name:
                buckets[float(re.search(r'\ble="(.*?)"', name)[1])] += count
    for bound, count in sorted(buckets.items()):
        print(f"{count:.0f} puts took the members at most {bound} s")


def print_lag(leader):
    metrics = leader.metrics()
    lags = [metrics[name] for name in metrics if name.startswith("tenure_follower_lag_bytes")]
    print(f"the slower follower is {max(lags, default=0) / 1e6:.0f} MB behind")


def test_overload_starves_no_client(sandbox, quick):
    """For ten minutes, 10,000 clients offer five times as many puts as the members can serve."""
    seconds, probe_seconds = (5, 1) if quick else (600, 5)
    cluster = Cluster(sandbox, 3, COMPACTION, "--metrics=extensive").start()
    with no_election(cluster):
        small_rate = 4 * capacity(cluster, probe_seconds, f"{SMALL_PUTS} --clients=1000")
        large_rate = capacity(cluster, probe_seconds, f"{LARGE_PUTS} --clients=30")
        small_puts = f"{SMALL_PUTS} --clients=9500 --rate={small_rate}"
        large_puts = f"{LARGE_PUTS} --clients=500 --rate={large_rate}"
        small = start_load(cluster, "small", seconds, small_puts)
        large = start_load(cluster, "large", seconds, large_puts)
        light = start_light_load(cluster, seconds, "--clients=30")
        print(small.report() + large.report() + light.report())
        print_put_latencies(cluster)
    check_served(seconds, light, small, large)


@pytest.mark.parametrize(
    ("arguments", "flags"),
    [
        # Without a rate, a client whose request is rejected sends the next one immediately.
        pytest.param(LARGEST_TXNS, [COMPACTION], id="transactions"),
        pytest.param(f"{LARGEST_TXNS} --rate=100", [COMPACTION], id="paced-transactions"),
        pytest.param(LARGEST_RANGES, [], id="ranges"),
    ],
)
def test_greedy_clients_starve_no_other(sandbox, quick, arguments, flags):
    """For a minute, many clients send requests of the maximum size at once."""
    # The first requests of all clients are 1.5 GB, and the first response can take six seconds.
    seconds = 15 if quick else 60
    cluster = Cluster(sandbox, 3, *flags).start()
    with no_election(cluster):
        light = start_light_load(cluster, seconds, "--clients=30 --key-space=1 --value-bytes=256")
        heavy = start_load(cluster, "heavy", seconds, arguments)
        print(heavy.report() + light.report())
    check_served(seconds, light, heavy)


def pause_a_follower(cluster, seconds, pause_seconds):
    """Pauses a follower under more large puts than the members can serve. Returns both loads."""
    leader, follower = cluster.leader(), cluster.followers()[-1]
    with no_election(cluster):
        puts = "put --clients=60 --connections=6 --key-space=10 --value-bytes=1500000"
        heavy = start_load(cluster, "heavy", seconds, puts)
        light = start_light_load(cluster, seconds, "--clients=90 --key-space=1")
        time.sleep(4)
        follower.process.send_signal(signal.SIGSTOP)
        time.sleep(pause_seconds)
        follower.process.send_signal(signal.SIGCONT)
        with repeating(lambda: print_lag(leader), interval=1):
            print(heavy.report() + light.report())
    return light, heavy


def test_a_paused_follower_starves_no_client(sandbox, quick):
    """A follower is paused for 1.5 s, and catches up from the log."""
    seconds = 8 if quick else 30
    cluster = Cluster(sandbox, 3, COMPACTION).start()
    check_served(seconds, *pause_a_follower(cluster, seconds, 1.5))


def test_snapshots_do_not_follow_each_other(sandbox, quick):
    """A follower is paused for 4 s, and its snapshot is transferred faster than the log grows."""
    cluster = Cluster(sandbox, 3, COMPACTION).start()
    pause_a_follower(cluster, 10 if quick else 40, 4)
    assert cluster.logs().count("installed snapshot") <= 2
