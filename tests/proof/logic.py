"""The notation of the specification: quantifiers, states and actions, on top of z3."""

import inspect
from dataclasses import dataclass, field
from types import SimpleNamespace

import z3
from z3 import And

Server = z3.DeclareSort("Server")
Term = z3.DeclareSort("Term")
Entry = z3.DeclareSort("Entry")
# One half of a configuration: its voters, with their weights and quorum sizes.
Voters = z3.DeclareSort("Voters")
# A set of servers.
Group = z3.DeclareSort("Group")
Bool = z3.BoolSort()

# The first letter of a variable's name gives its sort.
SORTS = {
    letter: sort
    for letters, sort in [("mn", Server), ("tuw", Term), ("bceilxyz", Entry), ("qr", Group)]
    for letter in letters
} | {"h": Voters}


def variables(function):
    """Returns a new constant for each parameter of `function` but the state `s`."""
    names = [name for name in inspect.signature(function).parameters if name != "s"]
    return [z3.FreshConst(SORTS[name[0]], name) for name in names]


def forall(body):
    bound = variables(body)
    return z3.ForAll(bound, body(*bound)) if bound else body()


def exists(body):
    bound = variables(body)
    return z3.Exists(bound, body(*bound))


def declare(**signatures):
    """Returns a namespace with an unknown function for each signature."""
    return SimpleNamespace(**{name: z3.Function(name, *it) for name, it in signatures.items()})


def where(condition, value, old):
    """Returns the function that is `value` where `condition` holds, and `old` elsewhere."""
    return lambda *arguments: z3.If(condition(*arguments), value, old(*arguments))


def put(old, *key_and_value):
    """Returns the function that differs from `old` for one key."""
    *key, value = key_and_value
    return where(lambda *it: And([a == b for a, b in zip(it, key, strict=True)]), value, old)


@dataclass
class Step:
    """An instance of an action."""

    # The conditions that say only what the parameters are, or that a message was sent.
    given: list
    # The rules of the protocol, by name. The proof fails without any one of them.
    guards: dict = field(default_factory=dict)
    # The functions of the state that the step changes.
    changes: dict = field(default_factory=dict)

    def after(self, state):
        return SimpleNamespace(**vars(state) | self.changes)
