"""Instructions and allocations per request, under Valgrind.

The counts are the sums for three members. Unlike CPU time, they hardly depend on the machine's
speed, but those of single requests rise on a busy machine. They leave out the kernel and
checkpoints. The members' profiles stay in target/instructions, for callgrind_annotate.

The loads "as deployed" have mutual TLS, a token, and a connection from a second host. Their counts
include the handshakes of eight connections.
"""

import http.client
import json
import re
import shutil
import ssl

from bench.generators import stock, stock_program
from bench.rounds import logs_on_failure, table
from tests.harness import programs
from tests.harness.cluster import Cluster, server_command
from tests.harness.processes import ROOT, run
from tests.harness.sandbox import Sandbox

RECORDED = ROOT / "bench/instructions.json"
PROFILES = programs.TARGET / "instructions"
# The kind of request, the requests in a burst, and the number of bursts. Large bursts show the cost
# of a request itself, and single requests that of a round of messages.
LOADS = [
    ("put", 256, 8),
    ("get", 256, 8),
    ("txn", 256, 8),
    ("mixed", 256, 8),
    ("put", 1, 200),
    ("get", 1, 200),
]
DEPLOYED_LOADS = [("put", 256, 8), ("get", 256, 8), ("put", 1, 200)]
SECOND_HOST = "127.3.0.1"
FLAGS = [
    "--worker-threads=1",
    # Heartbeats would make the counts depend on the duration.
    "--heartbeat-interval=2000",
    "--election-timeout=20000",
    # Checkpoints begin at random.
    "--snapshot-count=1000000",
    # Under Valgrind, round trips on loopback can be slow enough to enable early commit.
    "--early-commit=off",
    # For the same reason, many requests would be logged as slow.
    "--warning-unary-request-duration=1h",
]
INSTRUCTIONS = re.compile(r"^totals: (\d+)", re.MULTILINE)
ALLOCATIONS = re.compile(r"^cfn=mi_(?:m|z|re)alloc_aligned\ncalls=(\d+)", re.MULTILINE)


def add_arguments(parser):
    text = "make bench/test_cost.py expect these counts, after an intended change or a new compiler"
    parser.add_argument("--record", action="store_true", help=text)


def main(options):
    with Sandbox() as sandbox, logs_on_failure(sandbox):
        counts = measure(sandbox)
    print(report(counts))
    if options.record:
        RECORDED.write_text(json.dumps(counts, indent=2) + "\n")


def report(counts):
    rows = [[load, it["instructions"], it["allocations"]] for load, it in counts.items()]
    return table(["load", "instructions", "allocations"], rows)


def measure(sandbox):
    """Returns the counts of each load."""
    programs.debian("valgrind")
    stock_program()
    shutil.rmtree(PROFILES, ignore_errors=True)
    return measure_cluster(sandbox, is_deployed=False) | measure_cluster(sandbox, is_deployed=True)


def measure_cluster(sandbox, *, is_deployed):
    valgrind = ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--compress-strings=no"]
    valgrind += [f"--callgrind-out-file={sandbox.path}/callgrind.%p", vgdb_prefix(sandbox)]
    command = [*valgrind, *server_command("tenure")]
    prefix, suffix = ("d", ", as deployed") if is_deployed else ("n", "")
    cluster = Cluster(sandbox, 3, *FLAGS, command=command, tls=is_deployed, prefix=prefix).start()
    # A request at a follower takes the longest path.
    follower = next(filter(is_follower, cluster.members))
    client = {"member": follower, "token": log_in(cluster, follower) if is_deployed else ""}
    # These puts create all 10,240 keys.
    stock(cluster, "bursts", "put", 256, 40, **client)
    callgrind(cluster, "instrumentation", "on")
    counts = {
        f"{kind} in bursts of {burst}{suffix}": count(cluster, client, kind, burst, bursts)
        for kind, burst, bursts in (DEPLOYED_LOADS if is_deployed else LOADS)
    }
    cluster.kill()
    return counts


def log_in(cluster, member):
    """Enables authentication, and returns a token from a second host, which stays connected."""
    for user in ("root", "app"):
        cluster.ctl("user", "add", f"{user}:secret")
        cluster.ctl("role", "add", user)
        cluster.ctl("user", "grant-role", user, user)
    cluster.ctl("role", "grant-permission", "app", "readwrite", "/", "--prefix")
    cluster.ctl("auth", "enable")
    tls = ssl.create_default_context(cafile=cluster.certificates.ca)
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    tls.load_cert_chain(cluster.certificates.cert, cluster.certificates.key)
    second = http.client.HTTPSConnection(
        member.address, context=tls, source_address=(SECOND_HOST, 0)
    )
    cluster.sandbox.callback(second.close)
    login = json.dumps({"name": "app", "password": "secret"})
    second.request("POST", "/v3/auth/authenticate", login, {"Content-Type": "application/json"})
    return json.load(second.getresponse())["token"]


def is_follower(member):
    # `Cluster.followers` reads /metrics, for which a member needs the vDSO. Valgrind provides none.
    status = json.loads(member.ctl("endpoint", "status", "--write-out=json"))[0]["Status"]
    return status["leader"] != status["header"]["member_id"]


def vgdb_prefix(sandbox):
    return f"--vgdb-prefix={sandbox.path}/vgdb"


def callgrind(cluster, *command):
    for member in cluster.members:
        run("vgdb", vgdb_prefix(cluster.sandbox), f"--pid={member.process.pid}", *command)


def count(cluster, client, kind, burst, bursts):
    callgrind(cluster, "zero")
    stock(cluster, "bursts", kind, burst, bursts, **client)
    callgrind(cluster, "dump")
    directory = PROFILES / f"{kind}-{burst}-{cluster.scheme}"
    directory.mkdir(parents=True)
    for path in cluster.sandbox.path.glob("callgrind.*.*"):
        shutil.move(path, directory)
    profiles = "".join(path.read_text() for path in directory.iterdir())
    requests = burst * bursts
    return {
        "instructions": sum(map(int, INSTRUCTIONS.findall(profiles))) // requests,
        "allocations": round(sum(map(int, ALLOCATIONS.findall(profiles))) / requests, 1),
    }
