"""Turns the invariants and the theorems into goals for the solver."""

import functools

import z3
from z3 import And, Implies, Not

from tests.proof import spec
from tests.proof.invariants import INVARIANTS
from tests.proof.logic import variables
from tests.proof.spec import STATE
from tests.proof.theorems import CONSEQUENCES, THEOREMS

AXIOMS = [*spec.DEFINITIONS, *spec.QUORUM_RULES.values()]
# The limit counts z3's steps, so no result depends on the speed of the machine.
MAX_STEPS = 3_000_000
# The number of random seeds with which the solver tries a goal.
ATTEMPTS = 5


@functools.cache
def fact(name):
    """Returns an invariant or a theorem as a closed formula."""
    function = INVARIANTS.get(name) or THEOREMS[name]
    bound = variables(function)
    body = function(STATE, *bound)
    if name in THEOREMS:
        body = Implies(And(body.given), body.claim)
    return z3.ForAll(bound, body) if bound else body


def theorem_goals(name, theorem, proved, conditions=()):
    """Yields the goals of a theorem, which may use the invariants and the theorems `proved`."""
    known = [*conditions, *theorem.given, Not(theorem.claim)]
    for number, (step, uses) in enumerate([*theorem.steps, (False, theorem.uses)], start=1):
        names = [it for it in uses.split() if it != "induction"]
        assert set(names) <= {*INVARIANTS, *proved}, f"{name} uses a later theorem"
        induction = theorem.induction if "induction" in uses.split() else []
        yield f"{name}, step {number}", [*known, *induction, *map(fact, names)], step
        known.append(step)


def action_goals(action):
    """Yields the goals which show that `action` preserves all invariants."""
    parameters = variables(action)
    step = action(STATE, *parameters)
    known = [*step.given, *step.guards.values()]
    if consequence := CONSEQUENCES.get(action):
        theorem = consequence(STATE, *parameters)
        assert not theorem.given and not theorem.induction
        yield from theorem_goals(consequence.__name__, theorem, THEOREMS, known)
        known.append(theorem.claim)
    for name, invariant in INVARIANTS.items():
        goal = invariant(step.after(STATE), *variables(invariant))
        yield f"{action.__name__}: {name}", [*known, *map(fact, [name, *invariant.uses])], goal


def goals():
    """Yields all goals of the proof, each as a name, its hypotheses and its claim."""
    for name, invariant in INVARIANTS.items():
        yield f"initially: {name}", [], invariant(spec.INITIAL.after(STATE), *variables(invariant))
    proved = []
    for name, function in THEOREMS.items():
        yield from theorem_goals(name, function(STATE, *variables(function)), proved)
        proved.append(name)
    for action in spec.ACTIONS:
        yield from action_goals(action)


def is_proved(hypotheses, claim):
    for seed in range(ATTEMPTS):
        solver = z3.SimpleSolver()
        solver.set(rlimit=MAX_STEPS, random_seed=seed)
        solver.add(*AXIOMS, *hypotheses, Not(claim))
        if (result := solver.check()) != z3.unknown:
            return result == z3.unsat
    return False
