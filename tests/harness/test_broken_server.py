"""A suite that passes without a working server tests nothing."""

import shlex

import pytest

from tests.harness import programs
from tests.harness.processes import ROOT, run

# One short case of each suite, as an expression for `-k`.
CASES = {
    "bench": "audit",
    "tests/applications": "survives_the_leader and tenure-kubernetes",
    "tests/backup": "a_damaged_value and directory",
    "tests/buckets": "test_endpoint_in_a_variable",
    "tests/clients": "tenure-plain-python",
    "tests/disks": "tmpfs",
    "tests/endurance": "resources",
    "tests/etcd": "both_clients_save",
    "tests/examples": "counts_once and python",
    "tests/fault_map": "standstill and tenure-cpu",
    "tests/faults": "single-threaded",
    "tests/lab": "smoke",
    "tests/limits": "before_the_quota",
    "tests/load": "paused",
    "tests/migration": f"take_over and {programs.REFERENCE_ETCD}-3-plain",
    "tests/networks": "only_ipv6",
    "tests/raft-tester": "correct_raft_passes",
    "tests/traces": "trace_of_kubernetes",
    "tests/upgrade": "next_release",
    "tests/upstream": "common",
    "tests/zookeeper": "test_kazoo",
}
# These suites test a chart, an image or a package, into which the script below cannot be put.
WITHOUT_THE_BINARY = {"tests/helm", "tests/kubernetes", "tests/release"}
# These suites do not test the server.
WITHOUT_A_SERVER = {"tests/ci", "tests/harness", "tests/proof"}
BROKEN = """\
#!/bin/sh
case $1 in
--version) ;;
serve | lab | -*) echo >>{marker}; exit 1 ;;
esac
exec {tenure} "$@"
"""


def test_every_suite_is_covered():
    suites = {f"tests/{path.parent.name}" for path in ROOT.glob("tests/*/test_*.py")}
    assert suites - CASES.keys() == WITHOUT_THE_BINARY | WITHOUT_A_SERVER


@pytest.mark.root
@pytest.mark.parametrize("suite", CASES)
def test_a_suite_fails_with_a_broken_server(sandbox, suite):
    """The binary's client commands work, but its servers exit at once."""
    marker = sandbox.path / "started"
    paths = {"marker": shlex.quote(str(marker)), "tenure": shlex.quote(str(programs.tenure()))}
    broken = sandbox.write("tenure", BROKEN.format(**paths))
    broken.chmod(0o755)
    selection = [suite, "-k", CASES[suite], "-m", "not control", "--quick", "--exitfirst"]
    result = run("tests/run", *selection, env={"TENURE": broken}, check=False)
    assert result.returncode == pytest.ExitCode.TESTS_FAILED, result.stdout
    assert marker.exists(), f"the case failed before it started a server:\n{result.stdout}"
