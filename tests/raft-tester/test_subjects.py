"""The tester must find the known bugs of real libraries, and raise no other alarm.

README.md has the results, which hold for the fixed seeds of these cases. Needs Go, Rust, and Java
with Maven.
"""

import functools
import re
import shutil
import sys

import pytest

from tests.harness import programs
from tests.harness.processes import ROOT, output, run

from .tester import HERE, MAX_FAULTS, OPTIONAL_STAGES, REQUIRED_STAGES

# A run ends at its first violation, so these rules would hide the harm that follows.
EARLIER = (
    "one-vote-per-term,majority-vote,monotonic-commit,majority-commit,match-index,"
    "current-term-commit,log-matching,leader-completeness,state-machine-safety,"
    "durability,election-restriction"
)
LOST_WRITE = "“read .*although “write .*got “ok”"


def pysyncobj(version):
    def install(directory):
        options = ["--no-deps", "--target", directory]
        run(sys.executable, "-m", "pip", "install", *options, f"pysyncobj=={version}")

    library = programs.installed(f"pysyncobj-{version}", install)
    return ["env", f"PYTHONPATH={library}", sys.executable, "-S", HERE / "pysyncobj_node.py"]


def etcd_raft(*flags):
    return [programs.go("tests", "./raft-tester/etcd"), *flags]


def rust_library(name):
    return [programs.cargo("tests/raft-tester/rust", "tenure-raft-adapters"), name]


@functools.cache
def microraft():
    jars = programs.class_path("microraft", "tests/raft-tester/microraft/pom.xml")
    sources = sorted((HERE / "microraft").glob("*.java"))

    def install(directory):
        run("javac", "-d", directory, "-cp", jars, *sources)

    version = "-".join(programs.digest(it)[:4] for it in sources)
    classes = programs.installed(f"microraft-{version}", install)
    options = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
    return ["java", *options, "-cp", f"{classes}:{jars}", "Main"]


@pytest.fixture(scope="module")
def planted_raft(module_sandbox):
    """The adapter of tenure-raft, built with a copy of the library that has the planted faults."""
    tree = output(ROOT / "tests/planted/run", "--copy").strip()
    package = shutil.copytree(HERE / "rust", module_sandbox.path / "adapter")
    manifest = (package / "Cargo.toml").read_text().replace('workspace = "../../../tools"', "")
    (package / "Cargo.toml").write_text(manifest.replace("../../..", tree))
    shutil.copy(ROOT / "tools/Cargo.lock", package)
    target = programs.TARGET / "planted"
    run("cargo", "build", "--release", f"--target-dir={target}", cwd=package)
    return [target / "release/tenure-raft-adapters", "tenure-raft"]


def bug(stage, rule, cause, ignore=None):
    """Describes a known bug. `cause` is a regular expression for the tester's explanation."""
    options = [f"--stage={stage}", *([f"--ignore={ignore}"] if ignore else [])]
    return pytest.param(options, rule, cause, id=rule.lower().replace(" ", "-"))


def known_bugs(*bugs):
    return pytest.mark.parametrize("options, rule, cause", bugs)


def assert_violates(violation, rule, cause):
    print(violation)
    assert violation.rule == rule
    assert re.search(cause, violation.explanation, re.DOTALL)
    assert violation.faults <= MAX_FAULTS


@known_bugs(
    bug("replication", "Current-Term Commit", "by counting", ignore="monotonic-commit"),
    bug("replication", "Monotonic Commit", "goes back", ignore="current-term-commit"),
)
def test_pysyncobj_commit_bugs_are_found(tester, options, rule, cause):
    """PySyncObj 0.3.11 commits entries of older terms, and lowers its commit index."""
    assert_violates(tester.first_violation(pysyncobj("0.3.11"), *options), rule, cause)


@known_bugs(
    bug("persistence", "Durability", "a vote for it"),
    bug(
        "persistence",
        "Election Safety",
        "won that term",
        ignore=f"{EARLIER},linearizability,leader-append-only",
    ),
    bug("persistence", "Linearizability", LOST_WRITE, ignore=f"{EARLIER},election-safety"),
)
def test_pysyncobj_persistence_bugs_are_found(tester, options, rule, cause):
    """PySyncObj 0.3.15 does not store its term and its vote."""
    assert_violates(tester.first_violation(pysyncobj("0.3.15"), *options), rule, cause)


@known_bugs(
    bug("snapshots", "Durability", "commits entry"),
    bug(
        "snapshots",
        "State Machine Safety",
        "commits an entry .* in place of",
        ignore="durability,majority-commit,match-index",
    ),
    bug("snapshots", "Linearizability", LOST_WRITE, ignore=EARLIER),
)
def test_pysyncobj_snapshot_bugs_are_found(tester, options, rule, cause):
    """PySyncObj 0.3.17 commits its old log while it receives a snapshot."""
    assert_violates(tester.first_violation(pysyncobj("0.3.17"), *options), rule, cause)


@pytest.mark.parametrize("version, stage", [("0.3.12", "replication"), ("0.3.17", "persistence")])
def test_pysyncobj_passes_once_fixed(tester, version, stage):
    """The releases with the fixes pass with the same adapter."""
    tester.assert_passes(pysyncobj(version), stage, seeds=100)


@pytest.mark.parametrize(
    "flags, first_seed",
    [
        pytest.param([], 1, id="plain"),
        pytest.param(["-pre-vote"], 251, id="pre-vote"),
        pytest.param(["-check-quorum"], 501, id="check-quorum"),
        pytest.param(["-pre-vote", "-check-quorum"], 751, id="pre-vote-check-quorum"),
    ],
)
@pytest.mark.parametrize("stage", REQUIRED_STAGES)
def test_etcd_raft_passes(tester, stage, flags, first_seed):
    """etcd's library passes 1,000 seeds of each required stage, shared by four configurations."""
    tester.assert_passes(etcd_raft(*flags), stage, f"--from={first_seed}", seeds=250)


@pytest.mark.parametrize("stage", OPTIONAL_STAGES)
def test_etcd_raft_passes_with_both_remedies(tester, stage):
    """etcd's library passes the optional stages once both of its stale reads are avoided."""
    node = etcd_raft("-pre-vote", "-check-quorum", "-step-down-on-removal", "-sync-always")
    tester.assert_passes(node, stage, seeds=100)


def test_etcd_raft_passes_with_joint_consensus(tester):
    """etcd's library can replace all of its voters in one request."""
    flags = ["-pre-vote", "-check-quorum", "-step-down-on-removal", "-sync-always", "-joint"]
    tester.assert_passes(etcd_raft(*flags), "membership", seeds=100)


@pytest.mark.parametrize("remedy", ["sync-always", "step-down-on-removal"])
def test_etcd_raft_stale_reads_are_found(tester, remedy):
    """Each remedy avoids one of the two stale reads of etcd's library, and the other is found."""
    node = etcd_raft("-pre-vote", "-check-quorum", f"-{remedy}")
    violation = tester.first_violation(node, "--stage=membership")
    assert_violates(violation, "Linearizability", "“read .*although")


@known_bugs(
    bug("membership", "Membership", "learners", ignore="monotonic-commit,liveness"),
    bug(
        "membership",
        "Leader Completeness",
        "without entry",
        ignore="membership,monotonic-commit,liveness",
    ),
)
def test_raft_io_membership_bugs_are_found(tester, options, rule, cause):
    """raft-io drops its learners at an election, and forks its log after two removals."""
    assert_violates(tester.first_violation(rust_library("raft-io"), *options), rule, cause)


@pytest.mark.parametrize("stage", REQUIRED_STAGES)
def test_microraft_passes(tester, stage):
    """MicroRaft passes the required stages."""
    tester.assert_passes(microraft(), stage, "--from=2", seeds=30)


def test_microraft_split_is_found(tester):
    """MicroRaft commits with two of four voters, and changes one voter in one step."""
    # A removed node terminates, and cannot be added again.
    violation = tester.first_violation(microraft(), "--stage=membership", "--ignore=liveness")
    assert_violates(violation, "Leader Completeness", "without entry")


@pytest.mark.parametrize(
    "fault, rule",
    [
        ("one-voter-changes-directly", "Leader Completeness"),
        ("no-joint-configuration", "Leader Completeness"),
        ("joint-reads-by-half", "Linearizability"),
    ],
)
def test_faults_of_joint_consensus_are_found(tester, planted_raft, fault, rule):
    """The default seeds find the faults that only a program with joint consensus can have."""
    node = ["env", f"TENURE_PLANTED={fault}", *planted_raft]
    assert_violates(tester.first_violation(node, "--stage=membership"), rule, "")


@pytest.mark.parametrize("stage", REQUIRED_STAGES + OPTIONAL_STAGES)
def test_tenure_raft_passes(tester, seed, stage):
    """Our own library passes every stage with --strict."""
    options = ["--strict", "--jobs=2", f"--from={seed}"]
    tester.assert_passes(rust_library("tenure-raft"), stage, *options)
