"""The tester on `tenure lab node`, which is the paper's Raft with optional mistakes."""

import re

import pytest

from tests.harness.processes import output

from .tester import MAX_FAULTS, REQUIRED_STAGES, model, model_mistakes


@pytest.mark.parametrize("stage", REQUIRED_STAGES)
def test_correct_raft_passes(tester, seed, stage):
    """The paper's Raft passes each required stage."""
    tester.assert_passes(model(), stage, f"--from={seed}")


@pytest.mark.parametrize(
    "stage, variants",
    [
        ("kv", "async-writes"),
        ("kv", "vote-for-leader,flexible-quorums"),
        ("kv", "leases"),
        ("sessions", "sessions"),
        ("availability", "pre-vote"),
        ("availability", "pre-vote,leases,async-writes,sessions"),
    ],
)
def test_correct_variants_pass(tester, seed, stage, variants):
    """Correct variants of Raft pass, alone and together."""
    tester.assert_passes(model(f"--variant={variants}"), stage, f"--from={seed}")


@pytest.mark.parametrize("mistake", model_mistakes())
def test_a_mistake_is_found(tester, mistake):
    """The default seeds of a mistake's stage find it, and the failure shrinks to a few faults."""
    stage = model_mistakes()[mistake]
    violation = tester.first_violation(model(f"--mistake={mistake}"), f"--stage={stage}")
    assert violation.faults <= MAX_FAULTS


def test_every_mistake_has_a_case():
    """The cases cover exactly the mistakes that the binary offers."""
    text = " ".join(output(*model("--help")).partition("--variant")[0].split())
    assert dict(re.findall(r"- ([a-z-]+): .*?\(stage (\w+)\)", text)) == model_mistakes()
