"""The inductive invariants. Each is a function of a state and of universally quantified variables.

`uses` names the other invariants that its proof needs. The solver is offered no more than those.
"""

from z3 import And, Implies, Not, Or

from tests.proof.logic import exists
from tests.proof.spec import (
    ROOT,
    ZERO,
    at_most,
    below,
    commits,
    committed_by,
    configuration,
    elects,
    everyone,
    exists_now,
    is_configuration,
    less_up_to_date,
    member,
    new,
    old,
    prefix,
    previous,
    term_of,
)

INVARIANTS = {}


def invariant(uses=""):
    def register(function):
        function.uses = uses.split()
        INVARIANTS[function.__name__] = function
        return function

    return register


def lacked(s, e, is_early):
    """Whether a later leader, of a term for which `is_early` holds, was elected without `e`."""
    return exists(
        lambda w: And(s.has_leader(w), below(term_of(e), w), is_early(w), Not(prefix(e, s.base(w))))
    )


# ---- Logs ----------------------------------------------------------------------------------------


@invariant("candidates")
def leaders(s, t):
    base = s.base(t)
    return Implies(
        s.has_leader(t),
        And(prefix(base, s.leader_log(t)), below(term_of(base), t), exists_now(s, base)),
    )


@invariant("leaders")
def leaders_append_their_own_term(s, t, x):
    return Implies(
        And(s.has_leader(t), prefix(x, s.leader_log(t))), Or(prefix(x, s.base(t)), term_of(x) == t)
    )


@invariant("leaders leaders_append_their_own_term candidates")
def prefixes_exist(s, x, y):
    return Implies(And(exists_now(s, y), prefix(x, y)), exists_now(s, x))


@invariant("leaders leaders_append_their_own_term prefixes_exist")
def logs(s, n):
    return And(exists_now(s, s.log(n)), at_most(term_of(s.log(n)), s.term(n)))


@invariant("leaders leaders_append_their_own_term")
def stored_entries_are_kept(s, n, e):
    """Only a later leader that lacks an entry overwrites it."""
    is_kept = Or(prefix(e, s.log(n)), lacked(s, e, lambda w: at_most(w, s.term(n))))
    return Implies(
        s.has_stored(n, e), And(exists_now(s, e), at_most(term_of(e), s.term(n)), is_kept)
    )


# ---- Elections -----------------------------------------------------------------------------------


@invariant("logs")
def candidates(s, n, t):
    log = s.claimed_log(n, t)
    return Implies(
        s.is_candidate(n, t), And(at_most(t, s.term(n)), exists_now(s, log), below(term_of(log), t))
    )


@invariant()
def votes(s, m, t, n):
    return Implies(s.has_voted(m, t, n), And(s.is_candidate(n, t), at_most(t, s.term(m))))


@invariant()
def single_votes(s, m, t, n, n2):
    return Implies(And(s.has_voted(m, t, n), s.has_voted(m, t, n2)), n == n2)


@invariant("votes candidates stored_entries_are_kept leaders")
def votes_respect_stored_entries(s, m, t, n, e):
    return Implies(
        And(s.has_voted(m, t, n), s.has_stored(m, e), below(term_of(e), t)),
        Or(prefix(e, s.claimed_log(n, t)), lacked(s, e, lambda w: at_most(w, t))),
    )


@invariant()
def elections(s, t):
    q = s.electors(t)
    c = configuration(s.base(t))
    has_voted = everyone(q, lambda m: s.has_voted(m, t, s.leader(t)))
    return Implies(s.has_leader(t), And(elects(q, old(c)), elects(q, new(c)), has_voted))


@invariant("elections votes votes_respect_stored_entries")
def elections_respect_stored_entries(s, t, m, e):
    return Implies(
        And(s.has_leader(t), member(m, s.electors(t)), s.has_stored(m, e), below(term_of(e), t)),
        Or(prefix(e, s.base(t)), lacked(s, e, lambda w: below(w, t))),
    )


# ---- Commitment ----------------------------------------------------------------------------------


@invariant()
def the_root_is_committed(s):
    return committed_by(s, ROOT, ZERO)


@invariant("prefixes_are_committed")
def covers(s, x):
    return Implies(s.is_committed(x), And(prefix(x, s.cover(x)), s.is_chosen(s.cover(x))))


@invariant()
def prefixes_are_committed(s, x, y):
    return Implies(And(s.is_committed(y), prefix(x, y)), committed_by(s, x, term_of(s.cover(y))))


@invariant("logs prefixes_exist")
def chosen_entries(s, e):
    return Implies(s.is_chosen(e), And(exists_now(s, e), committed_by(s, e, term_of(e))))


@invariant("leaders leaders_append_their_own_term candidates")
def configurations(s, c):
    """A configuration follows a committed one, and shares a half with it."""
    is_earlier = less_up_to_date(s.cover(previous(c)), c)
    return Implies(
        And(exists_now(s, c), is_configuration(c), c != ROOT),
        And(old(c) == new(previous(c)), s.is_committed(previous(c)), is_earlier),
    )


@invariant("chosen_entries")
def chosen_entries_are_stored(s, e, m):
    return Implies(And(s.is_chosen(e), e != ROOT, member(m, s.counted(e))), s.has_stored(m, e))


@invariant("chosen_entries")
def chosen_entries_have_quorums(s, e):
    """The old half is needed until an earlier entry has committed the configuration."""
    c = configuration(e)
    q = s.counted(e)
    is_settled = And(s.is_committed(c), less_up_to_date(s.cover(c), e))
    return Implies(
        And(s.is_chosen(e), e != ROOT), And(commits(q, new(c)), Or(commits(q, old(c)), is_settled))
    )


@invariant("leader_commits prefixes_are_committed")
def server_commits(s, n):
    return committed_by(s, s.commit(n), s.term(n))


@invariant("server_commits")
def leader_commits(s, t):
    return Implies(s.has_leader(t), committed_by(s, s.leader_commit(t), t))


@invariant("chosen_entries leaders")
def leaders_know_of_all_commits(s, e):
    t = term_of(e)
    is_known = Or(prefix(e, s.leader_commit(t)), prefix(e, s.announced(t)))
    return Implies(And(s.is_chosen(e), e != ROOT), is_known)


# ---- The read ------------------------------------------------------------------------------------


@invariant("covers")
def old_commits(s, x):
    e = s.old_cover(x)
    return Implies(s.was_committed(x), And(s.has_begun(), prefix(x, e), s.is_chosen(e)))


@invariant("covers chosen_entries")
def old_commits_had_leaders(s, x):
    e = s.old_cover(x)
    return Implies(s.was_committed(x), Or(e == ROOT, s.had_leader(term_of(e))))


@invariant("leaders configurations prefixes_exist the_root_is_committed")
def old_leaders(s, t):
    base = s.base(t)
    c = previous(configuration(base))
    is_settled = And(s.was_committed(c), at_most(term_of(s.old_cover(c)), term_of(base)))
    had_base = Or(base == ROOT, s.had_leader(term_of(base)))
    return Implies(s.had_leader(t), And(s.has_begun(), s.has_leader(t), had_base, is_settled))


@invariant("old_leaders elections votes")
def reports(s, m, t, u):
    """A server that had elected a leader before the read reports no older term."""
    is_elector = And(s.had_leader(u), member(m, s.electors(u)))
    return Implies(s.has_reported(m, t), And(s.has_begun(), Implies(is_elector, at_most(u, t))))


@invariant("leader_commits covers chosen_entries prefixes_exist leaders announcements")
def offers(s, t, i):
    is_current = And(
        s.has_begun(), s.has_leader(t), prefix(s.base(t), i), prefix(i, s.leader_log(t))
    )
    return Implies(s.is_offered(t, i), is_current)


@invariant()
def announcements(s, t):
    return Implies(s.has_leader(t), prefix(s.announced(t), s.leader_log(t)))


@invariant("offers old_commits leaders_know_of_all_commits")
def offers_cover_their_term(s, t, i, x):
    e = s.old_cover(x)
    return Implies(And(s.is_offered(t, i), s.was_committed(x), term_of(e) == t), prefix(e, i))


@invariant("leader_commits server_commits prefixes_are_committed offers")
def reads_are_committed(s, i):
    return Implies(s.is_confirmed(i), And(s.has_begun(), s.is_committed(i)))


@invariant("reads_are_committed")
def reads_are_fresh(s, i, x):
    """A read sees every entry that any server had committed when it began."""
    return Implies(And(s.is_confirmed(i), s.was_committed(x)), prefix(x, i))
