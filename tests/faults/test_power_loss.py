"""Power cuts under real processes, and the controls that must fail (docs/internals/faults.md)."""

import functools
import re

import pytest

from tests.harness import programs
from tests.harness.processes import ROOT, output, run

pytestmark = pytest.mark.root

CLIENT_RULES = [
    "watch-reliable",
    "lease-not-early",
    "lock-exclusive",
    "session-not-early",
    "restore-equals-history",
]
# The violations that say nothing about lost data.
OTHER_RULES = ["this machine", "this program", "the service goes on", "no process ends by itself"]
# The messages of a member that notices lost data before any client does, and refuses to serve.
LOST_DATA = "is damaged|rolled back to an older copy|has lost its data|was emptied or replaced"


def play(sandbox, binary, seed, *options, **env):
    """Returns the result of tests/faults/run, with four worker threads."""
    programs.debian("e2fsprogs", "xfsprogs")
    command = [ROOT / "tests/faults/run", "--threads", 4, "--seed", seed, *options]
    result = run(*command, env={"TENURE": binary, "TMPDIR": sandbox.path, **env}, check=False)
    print(result.stdout, result.stderr)
    return result


def assert_survives(result, *counted):
    """Also asserts that the report has a count above zero for each name in `counted`."""
    assert result.returncode == 0
    for name in ["cuts during a checkpoint", "cuts during a snapshot transfer", *counted]:
        assert re.search(rf"^{name} +[1-9]", result.stdout, re.MULTILINE), name


def violated_rule(result):
    found = re.search(r'VIOLATION of "(.+?)"', result.stdout)
    assert result.returncode == 1 and found
    return found[1]


def assert_loses_data(result):
    assert violated_rule(result) not in OTHER_RULES or re.search(LOST_DATA, result.stdout)


def script(sandbox, text):
    path = sandbox.path / "tenure"
    path.write_text(f"#!/bin/bash\n{text}\n")
    path.chmod(0o755)
    return path


def example():
    return programs.cargo("library/examples/sqlite", "replicated-sqlite")


@functools.cache
def planted_server():
    return output(ROOT / "tests/planted/run", "--real-server").strip()


@pytest.mark.parametrize("part", range(4))
def test_the_server_survives_power_cuts(sandbox, seed, quick, part):
    """No client sees a wrong response in 1,000 cuts, a third of them of all members."""
    options = ["--only", "power", "--cuts", 30 if quick else 250]
    result = play(sandbox, programs.tenure(), seed + part, *options)
    assert_survives(result, "cuts during a compaction", *CLIENT_RULES)


def test_the_sqlite_example_survives_power_cuts(sandbox, seed, quick):
    """Every deposit is applied exactly once."""
    options = ["--sqlite", "--only", "power", "--cuts", 30 if quick else 250]
    assert_survives(play(sandbox, example(), seed, *options), "executed-at-most-once")


@pytest.mark.parametrize("program", ["server", "example"])
def test_members_without_syncs_fail(sandbox, program):
    """Members whose syncs do nothing survive kill -9, and do not survive a power cut."""
    programs.debian("eatmydata")
    is_server = program == "server"
    binary = script(sandbox, f'exec eatmydata {programs.tenure() if is_server else example()} "$@"')
    options = ["--minutes", 0.3, *([] if is_server else ["--sqlite"]), "--only"]
    assert play(sandbox, binary, 1, *options, "kill -9 of several").returncode == 0
    assert_loses_data(play(sandbox, binary, 1, *options, "power loss of all"))


def test_a_missing_sync_of_the_log_is_found(sandbox):
    """Data is lost if only the syncs of the log's segments do nothing."""
    library = sandbox.path / "skip_log_syncs.so"
    run("cc", "-shared", "-fPIC", "-o", library, ROOT / "tests/faults/skip_log_syncs.c")
    binary = script(sandbox, f'LD_PRELOAD={library} exec {programs.tenure()} "$@"')
    assert_loses_data(play(sandbox, binary, 1, "--only", "power loss of all", "--cuts", 10))


@pytest.mark.parametrize(
    "fault, rule",
    [
        ("watch-resumes-late", "watch-reliable"),
        ("watch-resumes-early", "watch-ordered"),
        ("renewal-not-proposed", "lease-not-early"),
        ("lock-does-not-wait", "lock-exclusive"),
        ("outputs-reversed", "session-order"),
    ],
)
def test_a_planted_fault_is_found(sandbox, fault, rule):
    """The clients of watches, leases, locks and sessions each find a fault of the real server."""
    options = ["--only", "power loss of one", "--minutes", 3]
    assert violated_rule(play(sandbox, planted_server(), 1, *options, TENURE_PLANTED=fault)) == rule


def test_a_restore_to_another_revision_is_found(sandbox):
    """The check of the backup compares the restored keys with those that a client has read."""
    rewrite = 'if [[ $2 = restore ]]; then set -- "${@:1:5}" $(($6 - 50)) "${@:7}"; fi'
    binary = script(sandbox, f'{rewrite}\nexec {programs.tenure()} "$@"')
    result = play(sandbox, binary, 1, "--only", "power loss of one", "--cuts", 1)
    assert violated_rule(result) == "restore-equals-history"
