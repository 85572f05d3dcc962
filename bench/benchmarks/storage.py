"""Memory and disk usage of large states, beside etcd."""

import contextlib
import json
import time
from functools import partial

from bench.generators import stock, stock_program
from bench.pods import fill_with_pods
from bench.rounds import MIB, logs_on_failure, positive, run_rounds, table
from bench.servers import SYSTEMS, absolute_path, disk_mib, new_cluster, written_bytes
from tests.harness.apiserver import ApiServer
from tests.harness.cluster import Cluster, server_command
from tests.harness.elections import no_election
from tests.harness.sandbox import Sandbox, repeating
from tests.harness.waiting import eventually

QUOTA = f"--quota-backend-bytes={64 << 30}"
VALUE_BYTES = 8192


def add_arguments(parser):
    states = parser.add_subparsers(dest="state", required=True)
    add_state = partial(states.add_parser, formatter_class=parser.formatter_class)

    random = add_state("random", help="random values of 8 KiB (three minutes)")
    random.add_argument("--keys", type=positive, default=250_000, help="number of keys")

    pods = add_state("pods", help="pods from kube-apiserver (half an hour; needs micromamba)")
    pods.add_argument("file", type=absolute_path, help="where to save the captured puts")
    pods.add_argument("--bytes", type=positive, default=2 * 10**9, help="size of the state")

    large = add_state("large", help="Tenure alone in 2 GiB: load, list, compact, restart, grow")
    large.add_argument("keys", type=positive, help="number of keys")
    large.add_argument("--members", type=positive, default=3, help="size of the cluster")
    values = large.add_mutually_exclusive_group(required=True)
    values.add_argument("--pods", type=absolute_path, metavar="FILE", help="vary captured pods")
    values.add_argument("--value-bytes", type=positive, help="put random values of this size")


def main(options):
    stock_program()
    if options.state == "large":
        with Sandbox() as sandbox, logs_on_failure(sandbox):
            rows = list(measure_large(options, sandbox))
        print(table(["step", "seconds", "disk, MiB", "peak anonymous memory, MiB"], rows))
    else:
        measure = measure_random if options.state == "random" else measure_pods
        print(run_rounds(1, SYSTEMS, partial(measure, options)).table(SYSTEMS))


@contextlib.contextmanager
def sampling(read):
    """Collects values during the block. The kernel records no peak of disk or anonymous memory."""
    samples = []
    with repeating(lambda: samples.append(read()), interval=0.3):
        yield samples
    samples.append(read())


def memory_mib(cluster):
    return max((it.process.memory_bytes("RssAnon") for it in cluster.running()), default=0) / MIB


def ctl(cluster, *arguments):
    return cluster.ctl(*arguments, "--command-timeout=10m")


def revision(cluster):
    return json.loads(ctl(cluster, "get", "x", "--write-out=json"))["header"]["revision"]


def measure_random(options, sandbox, system):
    cluster = new_cluster(sandbox, system, 1, QUOTA).start()
    [member] = cluster.members
    fills = [options.keys, options.keys // 10]
    with sampling(lambda: (memory_mib(cluster), disk_mib(member))) as samples:
        for keys in fills:
            stock(cluster, "fill", keys, VALUE_BYTES)
        time.sleep(3)
    yield "peak anonymous memory, MiB", max(memory for memory, _ in samples)
    yield "peak disk usage, with reserved space, MiB", max(disk for _, disk in samples)
    yield "bytes written per byte put", written_bytes(member.process) / sum(fills) / VALUE_BYTES
    member.kill()
    cluster.start()
    yield "CPU time from a restart to the first read, s", member.process.cpu_seconds()


def measure_pods(options, sandbox, system):
    """Captures the puts of kube-apiserver in Tenure, which runs first, and replays them in etcd."""
    cluster = new_cluster(sandbox, system, 1, QUOTA).start()
    [member] = cluster.members
    if system == "Tenure":
        flags = ["--etcd-compaction-interval=0", "--watch-cache=false"]
        flags.append("--disable-admission-plugins=ServiceAccount")
        apiserver = ApiServer(sandbox, cluster.endpoints, *flags)
        fill_with_pods(apiserver, member, options.bytes)
        apiserver.process.kill()
        stock(cluster, "capture", options.file)
    else:
        stock(cluster, "replay", options.file)
    time.sleep(3)
    return {"revisions": revision(cluster), "disk usage, MiB": disk_mib(member)}


def measure_large(options, sandbox):
    """Yields a row for each step. The peak of memory counts from the last start of a member."""
    command = ["prlimit", f"--data={2 << 30}", *server_command("tenure")]
    cluster = Cluster(sandbox, options.members, QUOTA, command=command).start()
    peaks = []

    def step(name, action, *arguments):
        began = time.monotonic()
        with sampling(lambda: memory_mib(cluster)) as memory:
            action(*arguments)
        peaks.append(max(memory))
        return [name, time.monotonic() - began, disk_mib(cluster.members[0]), max(peaks)]

    values = options.pods or options.value_bytes
    with no_election(cluster):
        yield step("load", stock, cluster, "fill", options.keys, values)
        yield step("list", stock, cluster, "list")
        yield step("delete half", delete_half, cluster, options.keys)
        yield step("compact", ctl, cluster, "compact", revision(cluster))
        yield step("reclaim", wait_for_steady_disk, cluster.members[0])
    cluster.kill()
    peaks.clear()
    yield step("restart", cluster.start)
    with no_election(cluster):
        peaks.clear()
        yield step("add a member", cluster.add)
        at_new_member = partial(stock, cluster, member=cluster.members[-1])
        yield step("list at the new member", at_new_member, "list")


def delete_half(cluster, keys):
    """Deletes every other namespace, each of which has a thousand keys."""
    for number in range(0, keys // 1000 + 1, 2):
        ctl(cluster, "del", "--prefix", f"/registry/pods/namespace-{number:04}/")


def wait_for_steady_disk(member):
    def is_steady():
        before = disk_mib(member)
        time.sleep(10)
        return disk_mib(member) == before

    eventually("the disk usage is steady", is_steady, seconds=3600, interval=0)
