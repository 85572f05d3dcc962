"""Whether a member serves every heavy but honest load that etcd or ZooKeeper serves.

Runs each load on new clusters of three members with default flags, at its usual size and at ten
times that, alone and beside another user's 50 small writes a second. A third host sends health
probes. etcd's clients use mutual TLS and a token, and ZooKeeper's a digest.

Fails if Tenure has more errors than its peer. If the peer has none, also fails if Tenure takes both
a fifth and 50 ms longer. `bench/run isolation` is the other half: loads that must not disturb.
"""

import argparse
import json
import re
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.rounds import logs_on_failure, positive, rotated, table
from bench.servers import new_cluster
from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.processes import output
from tests.harness.sandbox import Sandbox
from tests.harness.zookeeper import Ensemble

TENURE, PEER = SYSTEMS = ["Tenure", "peer"]
COMPANIES = ["alone", "writer"]
PASSWORD = "secret"
TOLERANCE = 1.2
TOLERANCE_MS = 50
HEADINGS = [
    "load",
    "size",
    "beside",
    "missed",
    "Tenure, ms",
    "peer, ms",
    "ratio",
    "Tenure: errors",
    "peer: errors",
]


@dataclass
class Outcome:
    """The duration of a load, and the number of each error."""

    ms: float
    errors: dict[str, int]

    @property
    def error_count(self) -> int:
        return sum(self.errors.values())


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--list", action="store_true", help="describe the loads, and run none")
    add("--only", type=re.compile, default="", metavar="REGEX", help="select loads by name")
    add("--scales", type=positive, nargs="+", default=[1, 10], help="multiples of the usual size")
    add("--random", type=int, default=3, metavar="COUNT", help="number of random loads")
    add("--seed", type=positive, default=1, help="seed of the first random load")


def main(options: argparse.Namespace) -> None:
    loads = json.loads(output(generator(), "list", options.seed, options.random))
    loads = [load for load in loads if options.only.search(load["name"])]
    if not loads:
        sys.exit("no load is selected")
    if options.list:
        print(table(["load", "usual size"], [[it["name"], it["about"]] for it in loads], labels=2))
        return
    rows = []
    for number, load in enumerate(loads):
        for scale in options.scales:
            outcomes = {it: measure(load, scale, it) for it in rotated(SYSTEMS, number)}
            for company in COMPANIES:
                figures = judge(outcomes[TENURE][company], outcomes[PEER][company])
                rows.append([load["name"], f"{scale}x", company, *figures])
                print(table(HEADINGS, rows[-1:]).splitlines()[-1], file=sys.stderr)
    print(table(HEADINGS, rows, labels=4))
    if missed := [row for row in rows if row[HEADINGS.index("missed")]]:
        sys.exit(f"{len(missed)} of {len(rows)} runs have missed the target")


def judge(own: Outcome, peer: Outcome) -> list[object]:
    """Returns the columns from "missed" on."""
    missed = None
    if own.error_count > peer.error_count:
        missed = "; ".join(list(own.errors)[:2])
    elif not peer.errors and own.ms > max(peer.ms * TOLERANCE, peer.ms + TOLERANCE_MS):
        missed = "time"
    return [missed, own.ms, peer.ms, own.ms / peer.ms, own.error_count, peer.error_count]


def generator() -> Path:
    return programs.go("bench", "./honest")


def measure(load: dict[str, Any], scale: int, system: str) -> dict[str, Outcome]:
    """Runs a load on a cluster of its own, and returns the outcome in each company."""
    with Sandbox() as sandbox, logs_on_failure(sandbox):
        start = start_for_zookeeper if load["zookeeper"] else start_for_etcd
        command = [generator(), "run", ",".join(start(sandbox, system)), load["name"], scale]
        env = {"CERTIFICATES": sandbox.path}
        return {it: Outcome(**json.loads(output(*command, it, env=env))) for it in COMPANIES}


def start_for_etcd(sandbox: Sandbox, system: str) -> list[str]:
    """Starts a cluster with users, and returns its addresses, the leader first."""
    cluster: Cluster = new_cluster(sandbox, TENURE if system == TENURE else "etcd", tls=True)
    cluster.start()
    members = [cluster.leader(), *cluster.followers()]
    for user in ("root", "heavy", "light"):
        cluster.ctl("user", "add", f"{user}:{PASSWORD}")
        cluster.ctl("role", "add", user)
        cluster.ctl("role", "grant-permission", user, "readwrite", f"/{user}/", "--prefix")
        cluster.ctl("user", "grant-role", user, user)
    cluster.ctl("auth", "enable")
    return [member.address for member in members]


def start_for_zookeeper(sandbox: Sandbox, system: str) -> list[str]:
    """Starts a cluster, and returns its ZooKeeper addresses, the leader first."""
    is_own = system == TENURE
    servers = new_cluster(sandbox, TENURE, zookeeper=True) if is_own else Ensemble(sandbox)
    leader = servers.start().leader()
    members = sorted(servers.members, key=lambda member: member is not leader)
    return [member.zookeeper_address for member in members]
