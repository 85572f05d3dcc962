"""The starters of `tenure lab starter`. Needs Go, and Rust with rustfmt and clippy.

The solutions are different correct variants of Raft, so they also test that the tester raises no
false alarm.
"""

import sys

import pytest

from tests.harness import programs
from tests.harness.processes import ROOT, output, run

from .tester import HERE, REQUIRED_STAGES

# The file of each starter that a student completes.
SKELETONS = {"python": "raft.py", "go": "raft.go", "rust": "src/main.rs"}


class Starter:
    """A new copy of a starter."""

    def __init__(self, sandbox, language):
        self.language = language
        self.directory = sandbox.path / language
        self.source = self.directory / SKELETONS[language]
        run(programs.tenure(), "lab", "starter", language, self.directory)

    def solve(self):
        """Replaces the skeleton with a complete Raft."""
        self.source.write_text((HERE / "solutions" / self.source.name).read_text())

    def replace(self, old, new):
        text = self.source.read_text()
        assert old in text
        self.source.write_text(text.replace(old, new))

    def lint(self):
        if self.language == "python":
            self._run(sys.executable, "-W", "error", "-m", "py_compile", "node.py", "raft.py")
        elif self.language == "go":
            assert self._run("gofmt", "-d", ".") == ""
            self._run("go", "vet", "-tags=solution")
        else:
            self._run("cargo", "fmt", "--check", "--", "--config-path", ROOT / "rustfmt.toml")
            self._run("cargo", "clippy", "--", "-D", "warnings")

    def build(self):
        """Returns the command that starts a node."""
        if self.language == "python":
            return [sys.executable, self.source]
        if self.language == "go":
            self._run("go", "build", "-tags=solution")
            return [self.directory / "raft"]
        # The next build overwrites the binary in the shared target directory.
        self._run("cargo", "install", "--debug", "--path=.", "--root=.")
        return [self.directory / "bin/raft"]

    def _run(self, *command):
        env = {"CARGO_TARGET_DIR": programs.TARGET / "starters"}
        return output(*command, cwd=self.directory, env=env)


@pytest.fixture(scope="module", params=list(SKELETONS))
def solution(request, module_sandbox):
    """The command of a starter with a complete Raft, which has passed its language's lints."""
    starter = Starter(module_sandbox, request.param)
    starter.solve()
    starter.lint()
    return starter.build()


@pytest.mark.parametrize("language", SKELETONS)
def test_a_skeleton_elects_no_leader(sandbox, tester, reports, language):
    """An unchanged starter builds without warnings, and gets a report with its own output."""
    starter = Starter(sandbox, language)
    starter.lint()
    violation = tester.first_violation(starter.build())
    assert violation.rule == "Liveness"
    assert "no leader" in violation.explanation
    assert "timer election" in (reports / "election-1.html").read_text()


@pytest.mark.parametrize("stage", REQUIRED_STAGES)
def test_a_solution_passes(tester, seed, solution, stage):
    """A complete Raft on each starter passes each required stage with --strict."""
    tester.assert_passes(solution, stage, "--strict", f"--from={seed}")


def test_a_solution_survives_figure_8(tester, solution):
    """A complete Raft passes the script of the paper's figure 8."""
    assert "passed" in tester.run(solution, "--script", HERE / "figure-8.txt")


def test_a_solution_serves_in_real_time(solution):
    """Without the tester's lockstep, a starter serves Maelstrom's protocol."""
    run(sys.executable, HERE / "real_time.py", *solution)


def test_missing_sessions_are_found(sandbox, tester):
    """The Python solution executes a repeated request twice, which the stage `sessions` finds."""
    starter = Starter(sandbox, "python")
    starter.solve()
    assert tester.first_violation(starter.build(), "--stage=sessions").rule == "Linearizability"


def test_an_aliased_snapshot_is_found(sandbox, tester):
    """A snapshot that shares its dictionary with the state machine makes replicas differ."""
    starter = Starter(sandbox, "python")
    starter.solve()
    starter.replace("dict(self.data)", "self.data")
    violation = tester.first_violation(starter.build(), "--stage=snapshots")
    assert violation.rule == "Replica Consistency"


def test_a_read_confirmed_by_an_old_reply_is_found(sandbox, tester):
    """A read is stale if a reply that was sent before it can confirm the leadership."""
    starter = Starter(sandbox, "rust")
    starter.solve()
    starter.replace(
        "on_accepted(src, index, round)", "on_accepted(src, index, round.max(self.round))"
    )
    assert tester.first_violation(starter.build(), "--stage=kv").rule == "Linearizability"
