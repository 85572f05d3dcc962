"""The driver `.ci/nightly`, in a small repository with stand-ins for Cargo and the test suites."""

import os
import re
import shutil
import signal

import pytest

from tests.harness.processes import ROOT, output, run

TABLE = """\
# stage | nightly | release | scenarios         | description
short   |       1 |       1 | a -m 'not b'; c   | two selections
long    |       - |     300 | d                 | only for a release
fuzz    |       5 |      60 |                   | a function with a budget
"""
SHORT = ["tests/run [a] [-m] [not b]", "tests/run [c]"]
LONG = ["tests/run [d]"]
NIGHTLY = [*SHORT, "fuzz/run [300]"]
RELEASE = [*SHORT, *LONG, "fuzz/run [3600]"]
# Logs its arguments, and then runs the shell command in the variable HOOK.
STAND_IN = """\
#!/bin/sh
echo "$0$(printf ' [%s]' "$@")" >>target/commands
eval "${HOOK:-}"
"""


class Repository:
    """A clean checkout with the real scripts, and the stages of `TABLE`."""

    def __init__(self, sandbox):
        self.path = sandbox.path / "repository"
        shutil.copytree(ROOT / ".ci", self.path / ".ci")
        sandbox.write("repository/.ci/stages.txt", TABLE)
        sandbox.write("repository/.gitignore", "/target\n")
        self.log = sandbox.write("repository/target/commands", "")
        for name in ("tests/run", "fuzz/run"):
            sandbox.write(f"repository/{name}", STAND_IN).chmod(0o755)
        cargo = sandbox.write("bin/cargo", "#!/bin/sh\n")
        cargo.chmod(0o755)
        self.driver = self.path / ".ci/nightly"
        self.env = {"PATH": f"{cargo.parent}:{os.environ['PATH']}"}
        # A stage runs these tests, and may itself have been given settings.
        self.env |= dict.fromkeys(["CARGO_TARGET_DIR", "FUZZ_SECONDS"], "")
        run("git", "init", cwd=self.path)
        self.commit()

    def commit(self):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.org"]
        run("git", "add", "--all", cwd=self.path)
        run("git", *identity, "commit", "--no-gpg-sign", "--allow-empty", "-m.", cwd=self.path)

    def nightly(self, *arguments, **env):
        self.log.write_text("")
        return run(self.driver, *arguments, env=self.env | env, check=False)

    def logged(self):
        return self.log.read_text().splitlines()

    def commands(self, *arguments, **env):
        """Runs the driver, which must pass, and returns the commands that its stages have run."""
        result = self.nightly(*arguments, **env)
        assert result.returncode == 0, result.stderr
        return self.logged()


@pytest.fixture
def repository(sandbox):
    return Repository(sandbox)


def test_each_stage_has_either_scenarios_or_a_function():
    """A function without a row in the real table would never run."""
    lines = (ROOT / ".ci/stages.txt").read_text().splitlines()
    rows = [[cell.strip() for cell in line.split("|")] for line in lines if re.match(r"\w", line)]
    functions = re.findall(r"^stage_(\S+)\(\)", (ROOT / ".ci/run-stage").read_text(), re.MULTILINE)
    assert sorted(row[0] for row in rows if not row[3]) == sorted(functions)
    names = output(".ci/nightly", "--tier", "release", "--names").split()
    assert sorted(names) == sorted({row[0] for row in rows})


def test_a_tier_has_its_own_stages_and_budgets(repository):
    assert repository.commands() == NIGHTLY
    assert repository.commands("--tier", "release") == RELEASE


def test_a_named_stage_runs_in_full_every_time(repository):
    for _ in range(2):
        assert repository.commands("fuzz", "long") == ["fuzz/run [3600]", *LONG]


def test_a_named_stage_can_have_the_nightly_budget(repository):
    assert repository.commands("--tier", "nightly", "fuzz") == ["fuzz/run [300]"]


def test_a_failure_ends_only_its_stage_and_only_that_is_repeated(repository):
    result = repository.nightly(HOOK='test "$1" != a')
    assert (result.returncode, result.stderr) == (1, "FAILED: short\n")
    assert repository.logged() == [SHORT[0], "fuzz/run [300]"]
    assert repository.commands() == SHORT
    assert repository.commands() == []
    assert repository.commands("--again") == NIGHTLY


def test_an_interrupted_run_ends_and_is_resumed(sandbox, repository):
    # Like pytest, the stand-in handles the signal, and exits with a status.
    hook = 'if [ "$1" = d ]; then trap "exit 2" INT; echo waiting; while sleep 0.1; do :; done; fi'
    env = repository.env | {"HOOK": hook}
    # A shell cannot trap a signal that it inherits as ignored, as a background job does.
    command = ["env", "--default-signal=INT", repository.driver, "--tier", "release"]
    driver = sandbox.start("driver", *command, env=env)
    driver.wait_for_log("waiting")
    os.killpg(driver.pid, signal.SIGINT)
    assert driver.wait(60) == 130
    assert repository.logged() == [*SHORT, *LONG]
    assert repository.commands("--tier", "release") == [*LONG, "fuzz/run [3600]"]


def test_a_full_pass_counts_for_the_nightly_tier(repository):
    repository.commands("fuzz")
    assert repository.commands() == SHORT


def test_a_pass_counts_only_for_its_settings(repository):
    assert repository.commands("fuzz", FUZZ_SECONDS=1) == ["fuzz/run [1]"]
    assert repository.commands("--tier", "release", "fuzz", FUZZ_SECONDS=1) == []
    assert repository.commands("--tier", "release", "fuzz") == ["fuzz/run [3600]"]


def test_a_pass_of_an_earlier_night_counts_only_for_the_release_tier(repository):
    repository.commands("--tier", "release")
    passed = repository.path / "target/nightly-passed"
    passed.write_text(re.sub(r"(?m)^\d{4}", "2001", passed.read_text()))
    assert repository.commands("--tier", "release") == []
    assert repository.commands() == NIGHTLY


def test_a_pass_counts_only_for_its_commit(repository):
    repository.commands()
    repository.commit()
    assert repository.commands() == NIGHTLY


@pytest.mark.parametrize("file", [".gitignore", "untracked"])
def test_nothing_is_skipped_in_a_changed_tree(repository, file):
    repository.commands()
    (repository.path / file).write_text("/target\n# changed\n")
    for _ in range(2):
        assert repository.commands() == NIGHTLY


def test_a_pass_does_not_count_if_the_tree_changed_meanwhile(repository):
    repository.commands("fuzz", HOOK="touch new")
    (repository.path / "new").unlink()
    assert repository.commands() == NIGHTLY


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("short missing", "there is no stage missing"),
        ("--tier nightly short long", "the stage long is not in the nightly tier"),
        ("--tier weekly", "usage:"),
        ("--tier", "usage:"),
        ("--lost", "usage:"),
    ],
)
def test_wrong_arguments_run_nothing(repository, arguments, message):
    result = repository.nightly(*arguments.split())
    assert (result.returncode, repository.logged()) == (2, [])
    assert message in result.stderr


def test_the_list_has_the_tiers_and_their_minutes(repository):
    _heading, *rows = repository.nightly("--list").stdout.splitlines()
    columns = [" ".join(row.split()[:3]) for row in rows]
    assert columns == ["short 1 1", "long - 300", "fuzz 5 60", "total 6 361"]
    assert repository.nightly("--names").stdout == "short\nfuzz\n"


@pytest.mark.parametrize(
    ("minutes", "error"),
    [
        (174, ""),
        (175, "the nightly tier has 181 minutes; the limit is 180\n"),
        ("1h", ".ci/stages.txt: the row of more is malformed\n"),
    ],
)
def test_the_nightly_tier_must_fit_in_three_hours(repository, minutes, error):
    (repository.path / ".ci/stages.txt").write_text(f"{TABLE}more | {minutes} | 200 | e | more\n")
    result = repository.nightly("--list")
    assert (result.returncode, result.stderr) == (2 if error else 0, error)
