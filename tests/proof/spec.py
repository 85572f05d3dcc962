"""Raft with joint consensus, flexible quorums, ReadIndex and early commit, as a state machine.

Sections are those of the Raft paper. docs/internals/proof.md has the assumptions.

There are no messages: a server may act on anything that another has ever done, so messages may be
lost, delayed, duplicated and reordered. There are no timers: any enabled action may happen.
"""

from z3 import And, BoolVal, Const, Function, Implies, Not, Or

from tests.proof.logic import (
    Bool,
    Entry,
    Group,
    Server,
    Step,
    Term,
    Voters,
    declare,
    forall,
    put,
    where,
)

# ---- Terms and logs ------------------------------------------------------------------------------

ZERO = Const("zero", Term)
at_most = Function("at_most", Term, Term, Bool)

# All possible entries form a tree, and a log is the path from the root to its last entry. That is
# the Log Matching Property (§5.3). The root has the first configuration.
ROOT = Const("root", Entry)
prefix = Function("prefix", Entry, Entry, Bool)
term_of = Function("term_of", Entry, Term)
is_configuration = Function("is_configuration", Entry, Bool)
# The last configuration in a log, which is in force there (§6).
configuration = Function("configuration", Entry, Entry)
# The configuration before a configuration.
previous = Function("previous", Entry, Entry)


def below(t, u):
    return Not(at_most(u, t))


def proper_prefix(x, y):
    return And(prefix(x, y), x != y)


def comparable(x, y):
    return Or(prefix(x, y), prefix(y, x))


def less_up_to_date(x, y):
    """The comparison of logs in §5.4.1."""
    return Or(below(term_of(x), term_of(y)), And(term_of(x) == term_of(y), proper_prefix(x, y)))


# ---- Quorums -------------------------------------------------------------------------------------

# The two halves of a configuration, which are equal unless it is joint.
old = Function("old", Entry, Voters)
new = Function("new", Entry, Voters)
member = Function("member", Server, Group, Bool)
# Whether a group includes an election quorum, or a commit quorum, of one half.
elects = Function("elects", Group, Voters, Bool)
commits = Function("commits", Group, Voters, Bool)
common = Function("common", Group, Group, Server)


def everyone(q, condition):
    return forall(lambda m: Implies(member(m, q), condition(m)))


def meet(q, r):
    return And(member(common(q, r), q), member(common(q, r), r))


# Majorities satisfy these rules, and so do weighted and flexible quorums. Two commit quorums need
# not meet.
QUORUM_RULES = {
    "election quorums meet": forall(
        lambda q, r, h: Implies(And(elects(q, h), elects(r, h)), meet(q, r))
    ),
    "election and commit quorums meet": forall(
        lambda q, r, h: Implies(And(elects(q, h), commits(r, h)), meet(q, r))
    ),
}

DEFINITIONS = [
    forall(lambda t, u: Or(at_most(t, u), at_most(u, t))),
    forall(lambda t, u: Implies(And(at_most(t, u), at_most(u, t)), t == u)),
    forall(lambda t, u, w: Implies(And(at_most(t, u), at_most(u, w)), at_most(t, w))),
    forall(lambda t: at_most(ZERO, t)),
    forall(lambda x: And(prefix(ROOT, x), prefix(x, x))),
    forall(lambda x, y: Implies(And(prefix(x, y), prefix(y, x)), x == y)),
    forall(lambda x, y, z: Implies(And(prefix(x, y), prefix(y, z)), prefix(x, z))),
    forall(lambda x, y, z: Implies(And(prefix(x, z), prefix(y, z)), comparable(x, y))),
    forall(lambda x, y: Implies(prefix(x, y), at_most(term_of(x), term_of(y)))),
    And(term_of(ROOT) == ZERO, is_configuration(ROOT), previous(ROOT) == ROOT),
    forall(lambda x: And(prefix(configuration(x), x), is_configuration(configuration(x)))),
    forall(
        lambda c, x: Implies(And(is_configuration(c), prefix(c, x)), prefix(c, configuration(x)))
    ),
    forall(
        lambda c: And(is_configuration(previous(c)), Or(c == ROOT, proper_prefix(previous(c), c)))
    ),
    forall(
        lambda c, x: Implies(And(is_configuration(c), proper_prefix(c, x)), prefix(c, previous(x)))
    ),
]

# ---- The state -----------------------------------------------------------------------------------

STATE = declare(
    # A server's term and log, as on its disk, and its commit index.
    term=(Server, Term),
    log=(Server, Entry),
    commit=(Server, Entry),
    # What servers have said: RequestVote with its last entry, a vote, and an acknowledgement of an
    # entry in that entry's own term.
    is_candidate=(Server, Term, Bool),
    claimed_log=(Server, Term, Entry),
    has_voted=(Server, Term, Server, Bool),
    has_stored=(Server, Entry, Bool),
    # The leader of a term, with its log in memory, which may be ahead of its disk.
    has_leader=(Term, Bool),
    leader=(Term, Server),
    leader_log=(Term, Entry),
    leader_commit=(Term, Entry),
    announced=(Term, Entry),
    # One read, which stands for any: the terms that servers have reported since it began, the read
    # indexes that leaders have given out for it, and those with which it was confirmed.
    has_begun=(Bool,),
    has_reported=(Server, Term, Bool),
    is_offered=(Term, Entry, Bool),
    is_confirmed=(Entry, Bool),
    # The rest is history for the proof, which no guard reads. A leader's log and voters at its
    # election:
    base=(Term, Entry),
    electors=(Term, Group),
    # The entries that some server has committed by counting, and the servers that it has counted:
    is_chosen=(Entry, Bool),
    counted=(Entry, Group),
    # The entries that are committed anywhere, each with the chosen entry of the lowest term that
    # has committed it:
    is_committed=(Entry, Bool),
    cover=(Entry, Entry),
    # Three of these functions at the moment when the read began:
    had_leader=(Term, Bool),
    was_committed=(Entry, Bool),
    old_cover=(Entry, Entry),
)


def never(*_):
    return BoolVal(False)


INITIAL = Step(
    given=[],
    changes=dict.fromkeys(["is_candidate", "has_voted", "has_stored", "has_leader"], never)
    | dict.fromkeys(["has_begun", "has_reported", "is_offered", "is_confirmed"], never)
    | dict.fromkeys(["had_leader", "was_committed"], never)
    | dict.fromkeys(["log", "commit", "cover"], lambda _: ROOT)
    | dict.fromkeys(["is_chosen", "is_committed"], lambda x: x == ROOT)
    | {"term": lambda _: ZERO},
)


def exists_now(s, x):
    """Whether a leader has appended the entry `x`."""
    t = term_of(x)
    return Or(x == ROOT, And(s.has_leader(t), prefix(x, s.leader_log(t))))


def committed_by(s, x, t):
    """Whether `x` is committed, in the term `t` or an earlier one."""
    return And(s.is_committed(x), at_most(term_of(s.cover(x)), t))


# ---- Elections (§5.2, §5.4.1) --------------------------------------------------------------------


def learn_term(s, n, t):
    guards = {"terms only rise": below(s.term(n), t)}
    return Step([], guards, {"term": put(s.term, n, t)})


def campaign(s, n, t):
    return Step(
        given=[below(s.term(n), t)],
        changes={
            "term": put(s.term, n, t),
            "is_candidate": put(s.is_candidate, n, t, True),
            "claimed_log": put(s.claimed_log, n, t, s.log(n)),
        },
    )


def vote(s, m, n):
    """The server `m` votes for `n`, which may be itself."""
    t = s.term(m)
    theirs = s.claimed_log(n, t)
    return Step(
        given=[s.is_candidate(n, t)],
        guards={
            "one vote in a term": forall(lambda n2: Implies(s.has_voted(m, t, n2), n2 == n)),
            "the candidate is up to date": Or(
                s.log(m) == theirs, less_up_to_date(s.log(m), theirs)
            ),
        },
        changes={"has_voted": put(s.has_voted, m, t, n, True)},
    )


def become_leader(s, n, q):
    t = s.term(n)
    log = s.claimed_log(n, t)
    return Step(
        given=[s.is_candidate(n, t), Not(And(s.has_leader(t), s.leader(t) == n))],
        guards={
            "votes are of this term": everyone(q, lambda m: s.has_voted(m, t, n)),
            "the new half elects": elects(q, new(configuration(log))),
            "the old half elects": elects(q, old(configuration(log))),
        },
        changes={
            "has_leader": put(s.has_leader, t, True),
            "leader": put(s.leader, t, n),
            "leader_log": put(s.leader_log, t, log),
            "leader_commit": put(s.leader_commit, t, s.commit(n)),
            "announced": put(s.announced, t, ROOT),
            "base": put(s.base, t, log),
            "electors": put(s.electors, t, q),
        },
    )


# ---- Replication (§5.3) and membership (§6) ------------------------------------------------------


def append(s, t, e):
    """The leader of `t` appends a command or a configuration."""
    last = s.leader_log(t)
    current = configuration(last)
    is_next = And(
        proper_prefix(last, e), forall(lambda x: Implies(proper_prefix(x, e), prefix(x, last)))
    )
    return Step(
        given=[s.has_leader(t), term_of(e) == t, is_next],
        guards={
            "one change at a time": Implies(
                is_configuration(e), prefix(current, s.leader_commit(t))
            ),
            # C-old,new follows C-old, and C-new follows C-old,new.
            "changes are joint": Implies(is_configuration(e), old(e) == new(current)),
        },
        changes={"leader_log": put(s.leader_log, t, e)},
    )


def store(s, n, t, e, l):
    """A server, which may be the leader, writes the leader's log up to `e`, and has the log `l`."""
    return Step(
        given=[
            s.has_leader(t),
            prefix(e, s.leader_log(t)),
            Or(l == e, l == s.log(n)),
            prefix(e, l),
        ],
        guards={
            "appends are of this term": t == s.term(n),
            "only a conflict truncates": Implies(prefix(e, s.log(n)), l == s.log(n)),
        },
        changes={
            "log": put(s.log, n, l),
            "has_stored": where(
                lambda m, x: And(m == n, prefix(x, e), term_of(x) == t), True, s.has_stored
            ),
        },
    )


def restart(s, n, e):
    """A crash keeps the disk, and may lower the commit index."""
    return Step([prefix(e, s.commit(n))], changes={"commit": put(s.commit, n, e)})


# ---- Commitment (§5.4.2), also early -------------------------------------------------------------


def count(s, t, e, l, q):
    """A server with the log `l` commits `e`, which `q` has acknowledged. Returns the guards and the
    changes to the history."""
    guards = {
        "the counted entry is of this term": term_of(e) == t,
        "the counted servers have synced it": everyone(q, lambda m: s.has_stored(m, e)),
        "the new half commits": commits(q, new(configuration(l))),
        "the old half commits": commits(q, old(configuration(l))),
    }

    def is_news(x):
        return And(prefix(x, e), Not(committed_by(s, x, t)))

    def is_chosen_now(x):
        return And(x == e, is_news(e))

    return guards, {
        "is_chosen": where(is_chosen_now, True, s.is_chosen),
        "counted": where(is_chosen_now, q, s.counted),
        "is_committed": where(is_news, True, s.is_committed),
        "cover": where(is_news, e, s.cover),
    }


def commit(s, t, e, q):
    guards, history = count(s, t, e, s.leader_log(t), q)
    given = [s.has_leader(t), prefix(s.leader_commit(t), e), prefix(e, s.leader_log(t))]
    return Step(given, guards, history | {"leader_commit": put(s.leader_commit, t, e)})


def follow_commit(s, n, e):
    t = s.term(n)
    return Step(
        given=[s.has_leader(t), prefix(e, s.log(n))],
        guards={"a follower commits only the leader's entries": prefix(e, s.leader_commit(t))},
        changes={"commit": put(s.commit, n, e)},
    )


def announce(s, t, e):
    return Step(
        given=[s.has_leader(t), prefix(e, s.leader_log(t))],
        guards={"an announcement is never withdrawn": prefix(s.announced(t), e)},
        changes={"announced": put(s.announced, t, e)},
    )


def commit_early(s, n, e, q):
    """A follower counts the quorum itself."""
    t = s.term(n)
    guards, history = count(s, t, e, s.log(n), q)
    guards["the leader has announced it"] = prefix(e, s.announced(t))
    given = [s.has_leader(t), prefix(e, s.log(n))]
    return Step(given, guards, history | {"commit": put(s.commit, n, e)})


# ---- Reads (§8; thesis §6.4), also early ---------------------------------------------------------


def begin_read(s):
    history = {"had_leader": s.has_leader, "was_committed": s.is_committed, "old_cover": s.cover}
    return Step([Not(s.has_begun())], changes=history | {"has_begun": lambda: BoolVal(True)})


def report_term(s, n):
    """A server responds to a heartbeat or a TermCheck, or counts itself."""
    guards = {"replies are from after the read began": s.has_begun()}
    return Step([], guards, {"has_reported": put(s.has_reported, n, s.term(n), True)})


def offer_read_index(s, t, i):
    committed = s.leader_commit(t)
    return Step(
        given=[
            s.has_begun(),
            s.has_leader(t),
            Or(i == committed, i == s.announced(t)),
            prefix(committed, i),
        ],
        guards={
            "the leader has committed in its term": term_of(committed) == t,
            "the read index covers the announcement": prefix(s.announced(t), i),
        },
        changes={"is_offered": put(s.is_offered, t, i, True)},
    )


def confirm(s, t, i, l, q, is_committed):
    """A server confirms the read with a quorum of the configuration in the log `l`."""
    guards = is_committed | {
        "the replies are of this term": everyone(q, lambda m: s.has_reported(m, t)),
        "a quorum confirms": And([commits(q, half(configuration(l))) for half in (old, new)]),
    }
    return Step([s.is_offered(t, i)], guards, {"is_confirmed": put(s.is_confirmed, i, True)})


def confirm_read(s, t, i, q):
    is_committed = {"the leader has committed the read index": prefix(i, s.leader_commit(t))}
    return confirm(s, t, i, s.leader_log(t), q, is_committed)


def confirm_read_early(s, n, i, q):
    is_committed = {"the follower has committed the read index": prefix(i, s.commit(n))}
    return confirm(s, s.term(n), i, s.commit(n), q, is_committed)


ACTIONS = [
    *(learn_term, campaign, vote, become_leader),
    *(append, store, restart),
    *(commit, follow_commit, announce, commit_early),
    *(begin_read, report_term, offer_read_index, confirm_read, confirm_read_early),
]
