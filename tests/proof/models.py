"""Finds small models, which show that the proof is not vacuous.

z3 rarely finds a model of quantified formulas. So each sort becomes an enumeration, and each
quantifier a conjunction or a disjunction. The proof itself has no such bounds.
"""

import itertools

import z3

from tests.proof.logic import Entry, Group, Server, Term, Voters

SIZES = {Server: 2, Term: 3, Entry: 4, Voters: 2, Group: 2}
VALUES = {sort: [z3.Const(f"{sort}{it}", sort) for it in range(n)] for sort, n in SIZES.items()}


def outer_quantifiers(formula):
    """Returns the quantified subformulas that are not inside another."""
    found = []
    seen = set()
    pending = [formula]
    while pending:
        node = pending.pop()
        if node.get_id() in seen:
            continue
        seen.add(node.get_id())
        if z3.is_quantifier(node):
            found.append(node)
        else:
            pending += node.children()
    return found


def instances(quantifier):
    # z3 numbers the bound variables from the last to the first.
    sorts = [quantifier.var_sort(it) for it in reversed(range(quantifier.num_vars()))]
    body = quantifier.body()
    choices = itertools.product(*(VALUES[sort] for sort in sorts))
    cases = [z3.substitute_vars(body, *values) for values in choices]
    if outer_quantifiers(body):
        cases = [expand(case) for case in cases]
    return z3.And(cases) if quantifier.is_forall() else z3.Or(cases)


def expand(*formulas):
    """Returns the conjunction of the formulas, without quantifiers."""
    formula = z3.And(*formulas)
    return z3.substitute(formula, *[(it, instances(it)) for it in outer_quantifiers(formula)])


def has_model(*expanded):
    solver = z3.Solver()
    solver.add(*expanded)
    # The sorts of existing formulas cannot be changed, except in their text.
    text = solver.sexpr()
    for sort, values in VALUES.items():
        for value in values:
            text = text.replace(f"(declare-fun {value} () {sort})\n", "")
        cases = " ".join(f"({value})" for value in values)
        declaration = f"(declare-sort {sort} 0)"
        assert declaration in text
        text = text.replace(declaration, f"(declare-datatypes (({sort} 0)) (({cases})))")
    solver = z3.SimpleSolver(ctx=z3.Context())
    solver.from_string(text)
    result = solver.check()
    assert result != z3.unknown, solver.reason_unknown()
    return result == z3.sat
