"""The theorems, which follow from the invariants of any one state.

Each is proved by contradiction, in steps. A step names the invariants and the earlier theorems that
it needs. Three theorems also assume their claim for all smaller terms or entries. That induction is
sound because terms are natural numbers, and a state has finitely many chosen entries.
"""

from dataclasses import dataclass, field

from z3 import And, Implies, Not, Or

from tests.proof.logic import forall
from tests.proof.spec import (
    ROOT,
    append,
    at_most,
    become_leader,
    below,
    commit,
    commit_early,
    commits,
    committed_by,
    comparable,
    configuration,
    confirm_read,
    confirm_read_early,
    elects,
    everyone,
    exists_now,
    is_configuration,
    less_up_to_date,
    meet,
    new,
    old,
    prefix,
    previous,
    term_of,
)

THEOREMS = {}
# For some actions, a theorem about each of their steps, which the proofs of the invariants assume.
CONSEQUENCES = {}


@dataclass
class Theorem:
    given: list
    claim: object
    # Pairs of a formula that holds if the claim does not, and the names of the facts behind it. The
    # name `induction` stands for the induction hypotheses.
    steps: list
    # The facts that then lead to a contradiction.
    uses: str = ""
    induction: list = field(default_factory=list)


def theorem(function):
    THEOREMS[function.__name__] = function
    return function


def consequence_of(action):
    def register(function):
        CONSEQUENCES[action] = function
        return function

    return register


def is_complete(s, t, b):
    """Whether the log `b` has all entries that were chosen before the term `t`."""
    return forall(lambda x: Implies(And(s.is_chosen(x), below(term_of(x), t)), prefix(x, b)))


def has_earlier_entries(s, e, b):
    return forall(lambda x: Implies(And(s.is_chosen(x), less_up_to_date(x, e)), prefix(x, b)))


# ---- Configurations (§6) -------------------------------------------------------------------------


def is_settled(s, c):
    """Whether the configuration `c` exists, and follows a committed one."""
    follows = And(old(c) == new(previous(c)), less_up_to_date(s.cover(previous(c)), c))
    is_after_commit = committed_by(s, previous(c), term_of(c))
    return And(is_configuration(c), exists_now(s, c), is_after_commit, Or(c == ROOT, follows))


@theorem
def configurations_are_settled(s, l):
    return Theorem(
        given=[exists_now(s, l)],
        claim=is_settled(s, configuration(l)),
        steps=[(exists_now(s, configuration(l)), "prefixes_exist")],
        uses="configurations the_root_is_committed",
    )


def settled(s, l):
    return is_settled(s, configuration(l)), "configurations_are_settled"


def neighbours(l, l2):
    """The steps from two logs that each have the configuration before the other's, to the fact that
    one configuration follows the other, or both follow the same."""
    c = configuration(l)
    c2 = configuration(l2)
    return [
        (prefix(previous(c), c2), ""),
        (prefix(previous(c2), c), ""),
        (Or(c2 == previous(c), prefix(previous(c), previous(c2))), ""),
        (Or(c == previous(c2), prefix(previous(c2), previous(c))), ""),
        (Or(c2 == previous(c), c == previous(c2), previous(c) == previous(c2)), ""),
    ]


@consequence_of(append)
def changes_follow_commits(s, t, e):
    current = configuration(s.leader_log(t))
    is_earlier = And(s.is_committed(current), less_up_to_date(s.cover(current), e))
    return Theorem(
        given=[],
        claim=Implies(is_configuration(e), And(previous(e) == current, is_earlier)),
        steps=[
            (previous(e) == current, ""),
            (committed_by(s, current, t), "leader_commits prefixes_are_committed"),
            (exists_now(s, s.cover(current)), "covers chosen_entries"),
        ],
        uses="leaders",
    )


def counting(s, t, e, l, q):
    """The quorum of the log `l` is one of the configuration at its uncommitted entry `e`."""
    c = configuration(e)
    later = configuration(l)
    has_settled = And(s.is_committed(c), less_up_to_date(s.cover(c), e))
    return Theorem(
        given=[],
        claim=Or(
            committed_by(s, e, t), And(commits(q, new(c)), Or(commits(q, old(c)), has_settled))
        ),
        steps=[
            (And(exists_now(s, l), term_of(l) == t), "logs leaders leaders_append_their_own_term"),
            settled(s, l),
            (And(prefix(c, later), Not(prefix(later, e))), ""),
            (committed_by(s, previous(later), t), ""),
            (Not(prefix(e, previous(later))), "prefixes_are_committed"),
            (prefix(previous(later), e), ""),
            (previous(later) == c, ""),
            (
                And(exists_now(s, e), exists_now(s, s.cover(c))),
                "covers chosen_entries prefixes_exist",
            ),
            (s.is_chosen(s.cover(c)), "covers"),
            (Not(prefix(e, s.cover(c))), "chosen_entries prefixes_are_committed"),
        ],
    )


@consequence_of(commit)
def leaders_count_the_right_voters(s, t, e, q):
    return counting(s, t, e, s.leader_log(t), q)


@consequence_of(commit_early)
def followers_count_the_right_voters(s, n, e, q):
    return counting(s, s.term(n), e, s.log(n), q)


# ---- Elections (§5.4.3) --------------------------------------------------------------------------


def election_argument(s, b, q, e, uses):
    """The steps from a log `b` that lacks the chosen entry `e`, and has the voters `q`."""
    c = configuration(e)
    own = configuration(b)
    return [
        (And(e != ROOT, exists_now(s, e), exists_now(s, b)), f"chosen_entries leaders {uses}"),
        settled(s, e),
        settled(s, b),
        (And(elects(q, old(own)), elects(q, new(own))), uses),
        (everyone(q, lambda m: Not(s.has_stored(m, e))), f"induction {uses}"),
        (everyone(s.counted(e), lambda m: s.has_stored(m, e)), "chosen_entries_are_stored"),
        (commits(s.counted(e), new(c)), "chosen_entries_have_quorums"),
        # The log is not from a later leader, which would have had `e`.
        (at_most(term_of(b), term_of(e)), f"induction leaders {uses}"),
        # So the configuration before its own is in the log of `e`.
        (Or(term_of(b) != term_of(e), prefix(b, e)), ""),
        (
            And(s.is_chosen(s.cover(previous(own))), prefix(previous(own), s.cover(previous(own)))),
            "covers",
        ),
        (prefix(s.base(term_of(e)), e), "leaders leaders_append_their_own_term"),
        (is_complete(s, term_of(e), s.base(term_of(e))), f"induction {uses}"),
        (prefix(previous(own), e), ""),
        # The reverse holds too, by the induction over entries.
        (
            And(s.is_chosen(s.cover(previous(c))), prefix(previous(c), s.cover(previous(c)))),
            "covers",
        ),
        (
            Or(commits(s.counted(e), old(c)), prefix(c, b)),
            "chosen_entries_have_quorums covers induction",
        ),
        (Or(less_up_to_date(s.cover(previous(c)), e), prefix(c, b)), "chosen_entries"),
        (prefix(previous(c), b), "induction"),
        *neighbours(e, b),
    ]


@theorem
def leader_completeness(s, t, e):
    """The leader of a term has every entry that is committed in an earlier term, even later."""
    b = s.base(t)
    earlier = forall(
        lambda u: Implies(And(s.has_leader(u), below(u, t)), is_complete(s, u, s.base(u)))
    )
    return Theorem(
        given=[s.has_leader(t), s.is_chosen(e), below(term_of(e), t)],
        claim=prefix(e, b),
        induction=[earlier, has_earlier_entries(s, e, b)],
        steps=election_argument(
            s, b, s.electors(t), e, "elections elections_respect_stored_entries"
        ),
    )


@theorem
def winners_are_complete(s, n, t, q, e):
    """So has any candidate with a quorum of votes, whether or not the term has a leader."""
    b = s.claimed_log(n, t)
    c = configuration(b)
    has_won = [everyone(q, lambda m: s.has_voted(m, t, n)), elects(q, old(c)), elects(q, new(c))]
    return Theorem(
        given=[s.is_candidate(n, t), *has_won, s.is_chosen(e), below(term_of(e), t)],
        claim=prefix(e, b),
        induction=[has_earlier_entries(s, e, b)],
        steps=election_argument(
            s, b, q, e, "candidates votes_respect_stored_entries leader_completeness"
        ),
    )


@consequence_of(become_leader)
def election_safety(s, n, q):
    """No candidate wins a term that has a leader."""
    t = s.term(n)
    own = s.claimed_log(n, t)
    other = s.base(t)
    return Theorem(
        given=[],
        claim=Not(s.has_leader(t)),
        steps=[
            (And(exists_now(s, own), below(term_of(own), t)), "candidates"),
            (And(exists_now(s, other), below(term_of(other), t)), "leaders"),
            settled(s, own),
            settled(s, other),
            (prefix(previous(configuration(own)), other), "covers leader_completeness"),
            (prefix(previous(configuration(other)), own), "covers winners_are_complete"),
            *neighbours(own, other),
            (
                And([elects(s.electors(t), half(configuration(other))) for half in (old, new)]),
                "elections",
            ),
            (meet(q, s.electors(t)), ""),
        ],
        uses="elections single_votes",
    )


@theorem
def state_machine_safety(s, x, y):
    """All entries that any server has ever committed are in one log."""
    covers = [s.cover(x), s.cover(y)]
    return Theorem(
        given=[s.is_committed(x), s.is_committed(y)],
        claim=comparable(x, y),
        steps=[
            (And([And(s.is_chosen(e), exists_now(s, e)) for e in covers]), "covers chosen_entries"),
            (comparable(*covers), "leaders leader_completeness"),
        ],
        uses="covers",
    )


# ---- Reads ---------------------------------------------------------------------------------------


@theorem
def offers_cover_earlier_terms(s, t, i, x):
    return Theorem(
        given=[s.is_offered(t, i), s.was_committed(x), at_most(term_of(s.old_cover(x)), t)],
        claim=prefix(x, i),
        steps=[],
        uses="offers offers_cover_their_term old_commits leader_completeness",
    )


@theorem
def no_later_leader(s, t, i, l, q, u):
    """If a quorum of the configuration in the log `l` confirms a read in the term `t`, no later
    leader had been elected when the read began."""
    c = configuration(l)
    b = s.base(u)
    return Theorem(
        given=[
            *(s.is_offered(t, i), prefix(i, l), exists_now(s, l), at_most(term_of(l), t)),
            everyone(q, lambda m: s.has_reported(m, t)),
            *(commits(q, old(c)), commits(q, new(c)), s.had_leader(u)),
        ],
        claim=at_most(u, t),
        induction=[forall(lambda w: Implies(And(s.had_leader(w), below(w, u)), at_most(w, t)))],
        steps=[
            (And(s.has_leader(u), exists_now(s, b)), "old_leaders leaders"),
            settled(s, l),
            settled(s, b),
            (at_most(term_of(b), t), "old_leaders leaders induction"),
            (prefix(previous(configuration(b)), l), "old_leaders offers_cover_earlier_terms"),
            (prefix(previous(c), b), "covers leader_completeness"),
            *neighbours(l, b),
            (
                And([elects(s.electors(u), half(configuration(b))) for half in (old, new)]),
                "elections",
            ),
            (meet(s.electors(u), q), ""),
        ],
        uses="reports",
    )


def freshness(s, t, i, l):
    return Theorem(
        given=[],
        claim=forall(lambda x: Implies(s.was_committed(x), prefix(x, i))),
        steps=[
            (prefix(i, l), "offers"),
            (
                And(exists_now(s, l), at_most(term_of(l), t)),
                "offers leaders leaders_append_their_own_term server_commits covers chosen_entries "
                "prefixes_exist",
            ),
            (forall(lambda u: Implies(s.had_leader(u), at_most(u, t))), "no_later_leader"),
        ],
        uses="old_commits_had_leaders offers_cover_earlier_terms",
    )


@consequence_of(confirm_read)
def fresh_read(s, t, i, q):
    return freshness(s, t, i, s.leader_log(t))


@consequence_of(confirm_read_early)
def fresh_early_read(s, n, i, q):
    return freshness(s, s.term(n), i, s.commit(n))
