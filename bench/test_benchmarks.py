"""Runs one short round of each benchmark. The figures must be there, but are not judged."""

import re
import shlex

import pytest

from bench.rounds import cells

# The rows that may have something other than a positive number.
EXEMPT_ROWS = re.compile(
    "failed writes|other failures|over the quota|groups that it leads|join: first read"
)


def case(name, arguments, columns, quick=""):
    """Describes a run, the columns that must have figures, and further arguments for --quick."""
    return pytest.param(arguments, columns, quick, id=name)


BOTH = ["Tenure", "etcd"]
COMPARED = ["ops/s", "etcd", "p50 ratio", "p99 ratio", "CPU per op, µs", "CPU ratio"]
SHORT = "--rounds=1 --seconds=1"
CASES = [
    case("audit", "audit --rounds=1", ["with the audit log", "without", "ratio"], "--seconds=1"),
    case("backup", "backup --rounds=1 --seconds=2", ["Tenure"]),
    case("compare", f"compare {SHORT}", COMPARED, "--only='put, 64'"),
    case("compare-slow-tls", f"compare {SHORT} --tls --delay-us=500 --only='put, 64'", COMPARED),
    case("cores", "cores", ["instructions an entry"]),
    case(
        "database",
        "database --rounds=1 --updates=25000 --mib=8",
        ["Tenure, 8 MiB", "dragonboat, 8 MiB"],
    ),
    case("deployed", f"deployed {SHORT}", [*BOTH, "ratio"], "--only=requests"),
    case("failover", "failover --rounds=1", ["tenure", "etcd"]),
    case("groups", "groups --rounds=1", ["Tenure", "dragonboat"], "--groups=10"),
    case("growth", "growth", ["puts /s", "CPU of all members, µs a put"], f"{SHORT} --keys=1000"),
    case("headline", f"headline {SHORT}", BOTH),
    case("history", "history --rounds=1", ["Tenure"], "--nodes=1000 --revisions=10000"),
    case("kubernetes", "kubernetes --rounds=1 --seconds=3", [*BOTH, "ratio"]),
    case(
        "large-cluster",
        "large-cluster --only=Tenure --rate=500 --seconds=15 --compaction-seconds=5",
        ["Tenure"],
        "--nodes=1000 --pods=1000",
    ),
    case("replicated", f"replicated {SHORT}", ["proposals /s", "p50, µs", "p99, µs"]),
    case("scale", "scale --rounds=1 --without-etcd", ["Tenure"], "--keys=50000 --clients=100"),
    case("shapes", "shapes --rounds=1", ["CPU, ms", "peer"], "--only='^(progress|zk-deep)$'"),
    case("storage-random", "storage random --keys=20000", BOTH),
    case("tenants", "tenants --rounds=1", ["quota and rate", "quota alone", "etcd"]),
    case("writes", "writes --rounds=1", ["Tenure"], "--seconds=2 --nodes=1000"),
    case(
        "zookeeper",
        "zookeeper --rounds=1",
        ["Tenure", "ZooKeeper", "ratio"],
        "--znodes=10000 --ephemerals=10000 --watchers=100",
    ),
    case("zones", "zones -- --samples=7 --seconds=2 --warm-up-seconds=2", ["tenure"], "no-fault"),
]


def run_benchmark(sandbox, arguments):
    """Returns the report of `bench/run`."""
    path = sandbox.path / "report"
    with open(path, "w") as report:
        process = sandbox.start("benchmark", "bench/run", *shlex.split(arguments), stdout=report)
    try:
        process.finish()
    finally:
        # The sandbox's SIGKILL would leave the benchmark's servers running.
        if process.is_running():
            process.stop()
        print(path.read_text())
    return path.read_text()


def check_figures(report, columns):
    for column in columns:
        found = [(row, text) for row, heading, text in cells(report) if heading == column]
        assert found, f"the report has no figures for {column!r}"
        for row, text in found:
            is_positive = re.fullmatch(r"[\d,.]+", text) and float(text.replace(",", "")) > 0
            assert is_positive or EXEMPT_ROWS.search(row), f"{row}: {column} is {text!r}"


@pytest.mark.parametrize(("arguments", "columns", "quick_arguments"), CASES)
def test_a_benchmark_reports_figures(sandbox, quick, arguments, columns, quick_arguments):
    """The benchmark succeeds, and its table has positive numbers."""
    report = run_benchmark(sandbox, f"{arguments} {quick_arguments}" if quick else arguments)
    check_figures(report, columns)


def test_captured_pods_fill_a_large_state(sandbox, quick):
    """`storage pods` captures the puts of kube-apiserver, and `storage large` loads variants."""
    pods = sandbox.path / "pods"
    size, keys = (2_000_000, 4000) if quick else (20_000_000, 20_000)
    check_figures(run_benchmark(sandbox, f"storage pods {pods} --bytes={size}"), BOTH)
    report = run_benchmark(sandbox, f"storage large {keys} --pods={pods}")
    check_figures(report, ["seconds", "disk, MiB", "peak anonymous memory, MiB"])
