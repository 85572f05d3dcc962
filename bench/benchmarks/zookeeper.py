"""Throughput, memory and pauses, beside ZooKeeper.

Three servers of each system serve go-zookeeper. A round takes a few minutes. Needs Java and Maven.
"""

import signal
import statistics
import time
from functools import partial

from bench.rounds import MIB, add_rounds, positive, run_rounds
from bench.servers import cpu_seconds
from tests.harness import programs
from tests.harness.processes import output
from tests.harness.zookeeper import zookeeper_servers

SYSTEMS = ["Tenure", "ZooKeeper"]


def add_arguments(parser):
    add_rounds(parser)
    parser.add_argument("--znodes", type=positive, default=200_000, help="size of the state")
    parser.add_argument("--ephemerals", type=positive, default=50_000, help="znodes of a session")
    parser.add_argument("--watchers", type=positive, default=5000, help="watchers of one znode")


def main(options):
    measurements = [partial(measure_requests, options.znodes), partial(measure_stalls, options)]
    print(run_rounds(options.rounds, SYSTEMS, *measurements).table(SYSTEMS, baseline="ZooKeeper"))


def generate(connect_string, *arguments):
    """Runs the load generator, and returns the figure that it prints."""
    return float(output(programs.go("bench", "./zookeeper"), connect_string, *arguments))


def warm_up(servers):
    """Lets the JVM compile the paths of the requests."""
    for kind in ("create", "set", "get", "delete"):
        generate(servers.connect_string, kind, 30_000)


def measure_requests(znodes, sandbox, system):
    servers = zookeeper_servers(sandbox, system.lower()).start()
    time.sleep(2)
    idle_mib = memory_mib(servers)
    warm_up(servers)
    yield from measure_load(servers, "create", "create", znodes)
    filled_mib = memory_mib(servers)
    yield from measure_load(servers, "setData", "set", znodes)
    yield from measure_load(servers, "getData", "get", znodes)
    yield "resident memory of an idle server, MiB", idle_mib
    yield f"with {znodes:,} znodes of 100 bytes", filled_mib
    yield "write pause after the leader is killed, ms", pause_ms(servers, signal.SIGKILL)
    servers.kill()
    servers.start()
    time.sleep(2)
    yield "after it is frozen", pause_ms(servers, signal.SIGSTOP)


def measure_load(servers, name, kind, count):
    before = cpu_seconds(servers)
    yield f"{name} requests a second", generate(servers.connect_string, kind, count)
    yield f"CPU of all servers per {name}, µs", (cpu_seconds(servers) - before) * 1e6 / count


def measure_stalls(options, sandbox, system):
    addresses = zookeeper_servers(sandbox, system.lower()).start().connect_string
    name = f"longest write while a session with {options.ephemerals:,} ephemeral znodes ends, ms"
    yield name, generate(addresses, "ephemerals", options.ephemerals)
    name = f"while {options.watchers:,} watchers fire"
    yield name, generate(addresses, "watchers", options.watchers)


def memory_mib(servers):
    return statistics.mean(server.process.memory_bytes() for server in servers.members) / MIB


def pause_ms(servers, signal_number):
    """Signals the leader, and returns the longest gap between two writes at a follower."""
    leader = servers.leader()
    followers = [server for server in servers.members if server is not leader]
    return generate(followers[-1].zookeeper_address, "pause", leader.process.pid, signal_number)
