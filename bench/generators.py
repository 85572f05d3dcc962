"""The load generators: one on etcd's stock Go client, and `tenure bench`."""

from bench.rounds import parse_figures
from tests.harness import programs
from tests.harness.load import Load
from tests.harness.processes import output


def stock_program():
    """Builds bench/go-client, which uses etcd's Go client."""
    return programs.go("bench", "./go-client")


def stock(cluster, *arguments, member=None, token=""):
    """Runs bench/go-client against all members, or against `member`, and returns its output."""
    env = {"CERTIFICATES": cluster.certificates.directory} if cluster.certificates else {}
    env["TOKEN"] = token
    endpoints = member.url if member else cluster.endpoints
    return output(stock_program(), endpoints, *arguments, env=env)


def stock_load(cluster, kind, clients, seconds, value_bytes=256):
    """Runs a closed loop of bench/go-client. Returns its rate, and times per request in µs."""
    text = stock(cluster, "load", kind, clients, value_bytes, seconds, cluster.pids)
    return parse_figures(text, ["ops/s", "p50", "p99", "CPU", "event loop"])


def own_load(cluster, seconds, *arguments):
    """Runs `tenure bench`, of which no request may fail. Returns its rate, and CPU µs a request."""
    load = Load(cluster, *arguments, f"--seconds={seconds}", "--warm-up-seconds=1")
    load.process.finish()
    return {"ops/s": load.figure("throughput"), "CPU": load.figure("servers' CPU")}
