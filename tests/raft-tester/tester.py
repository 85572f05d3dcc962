"""Runs `tenure lab test`, and parses its output."""

import dataclasses
import re

from tests.harness import programs
from tests.harness.processes import ROOT, run

HERE = ROOT / "tests/raft-tester"
REQUIRED_STAGES = ["election", "replication", "persistence", "snapshots", "kv"]
OPTIONAL_STAGES = ["sessions", "availability", "membership"]
# The number of faults that may remain in a failure after shrinking.
MAX_FAULTS = 10
QUICK_SEEDS = 20


@dataclasses.dataclass
class Violation:
    seed: int
    rule: str
    explanation: str
    faults: int


@dataclasses.dataclass
class RaftTester:
    """The tester, with options and environment variables for all of its runs."""

    options: list
    env: dict = dataclasses.field(default_factory=dict)
    quick: bool = False

    def run(self, node, *options, status=0):
        """Tests the command `node`, checks the exit status, and returns the output."""
        command = [programs.tenure(), "lab", "test", *self.options, *options, "--", *node]
        result = run(*command, env=self.env, check=False)
        details = f"exit status {result.returncode}:\n{result.stdout}{result.stderr}"
        assert result.returncode == status, details
        return result.stdout

    def assert_passes(self, node, stage, *options, seeds=300):
        """Asserts that no seed of a stage violates a rule."""
        seeds = QUICK_SEEDS if self.quick else seeds
        text = self.run(node, f"--stage={stage}", f"--seeds={seeds}", *options)
        assert re.search(rf"^{stage} +passed", text, re.MULTILINE), text

    def first_violation(self, node, *options):
        """Returns the first `Violation`, which must exist."""
        text = self.run(node, *options, status=1)
        pattern = r"FAILED with seed (\d+): ([^\n]+)(.*?)The rule:.* nodes and (\d+) fault"
        found = re.search(pattern, text, re.DOTALL)
        assert found, text
        return Violation(int(found[1]), found[2], found[3].strip(), int(found[4]))


def model(*options):
    """Returns the command of a node with the paper's Raft."""
    return [programs.tenure(), "lab", "node", *options]


def model_mistakes():
    """Returns the stage that finds each mistake of the model, by the mistake's name."""
    # The source is read so that the cases can be listed without a build.
    source = (ROOT / "lab/lab-models/src/raft/switch.rs").read_text()
    mistakes = source.partition("\nswitches! {")[2].partition("VARIANTS {")[0]
    found = re.findall(r', "([a-z-]+)", (\w+),', mistakes)
    return {name: "kv" if stage == "KeyValue" else stage.lower() for name, stage in found}
