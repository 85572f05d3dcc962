"""Checks the proof, that it is not vacuous, and its table (docs/internals/proof.md)."""

import functools
import re
from pathlib import Path

import pytest
from z3 import And, Not

from tests.proof import spec
from tests.proof.goals import AXIOMS, fact, goals, is_proved
from tests.proof.invariants import INVARIANTS
from tests.proof.logic import variables
from tests.proof.models import expand, has_model
from tests.proof.spec import ACTIONS, QUORUM_RULES, STATE
from tests.proof.theorems import election_safety

ROOT = Path(__file__).parents[2]
STEPS = {action.__name__: action(STATE, *variables(action)) for action in ACTIONS}
GUARDS = [(action, guard) for action, step in STEPS.items() for guard in step.guards]


@functools.cache
def invariants():
    return expand(*map(fact, INVARIANTS))


@functools.cache
def axioms():
    return expand(*AXIOMS)


@functools.cache
def violation_after(action):
    state = STEPS[action].after(STATE)
    return expand(Not(And([it(state, *variables(it)) for it in INVARIANTS.values()])))


def test_every_goal_is_proved():
    assert [name for name, hypotheses, claim in goals() if not is_proved(hypotheses, claim)] == []


def test_one_run_from_the_initial_state_takes_every_action():
    state = spec.INITIAL.after(STATE)
    conditions = []
    for action in ACTIONS:
        step = action(state, *variables(action))
        conditions += [*step.given, *step.guards.values()]
        state = step.after(state)
    assert has_model(axioms(), expand(*conditions))


@pytest.mark.parametrize(("action", "guard"), GUARDS)
def test_a_step_without_a_guard_breaks_an_invariant(action, guard):
    step = STEPS[action]
    guards = step.guards | {guard: Not(step.guards[guard])}
    conditions = expand(*step.given, *guards.values())
    assert has_model(axioms(), invariants(), conditions, violation_after(action))


def test_no_such_step_is_found_with_all_guards():
    step = STEPS["vote"]
    conditions = expand(*step.given, *step.guards.values())
    assert not has_model(axioms(), invariants(), conditions, violation_after("vote"))


def has_model_without(rule, *formulas):
    others = [formula for name, formula in QUORUM_RULES.items() if name != rule]
    return has_model(invariants(), expand(*spec.DEFINITIONS, *others, *formulas))


def test_disjoint_election_quorums_elect_two_leaders():
    parameters = variables(spec.become_leader)
    step = spec.become_leader(STATE, *parameters)
    is_unsafe = Not(election_safety(STATE, *parameters).claim)
    assert has_model_without("election quorums meet", *step.given, *step.guards.values(), is_unsafe)


def test_disjoint_election_and_commit_quorums_commit_conflicting_entries():
    assert has_model_without("election and commit quorums meet", Not(fact("state_machine_safety")))


def test_the_table_has_every_guard_and_names_real_functions_and_faults():
    def text_of(pattern):
        return "".join(path.read_text() for path in ROOT.glob(pattern))

    page = text_of("docs/internals/proof.md").partition("## From the guards to the code")[2]
    rows = [line.split("|")[1:-1] for line in page.splitlines() if line.startswith("| `")]
    code = text_of("library/raft/src/**/*.rs")
    faults = text_of("tests/planted/faults/*")
    listed = []
    for action, guard, functions, planted in rows:
        listed.append((action.strip(" `"), guard.strip()))
        for function in re.findall("`(.+?)`", functions):
            assert f"fn {function}(" in code or f"fn {function}<" in code
        for fault in re.findall("`(.+?)`", planted):
            assert f"fault {fault}\n" in faults
    assert listed == [*GUARDS, *(("QUORUM_RULES", rule) for rule in QUORUM_RULES)]
