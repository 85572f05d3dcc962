//! The observable state of a server, for the page and the checker.

/// A server's role, reduced to three kinds that apply to every protocol. It determines how the
/// server is drawn.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Part {
    /// The server is a follower or a backup, or is otherwise passive.
    #[default]
    Follows,
    /// The server is a candidate or a proposer, or waits to learn whether a transaction commits.
    Tries,
    /// The server is a leader, a primary or a coordinator, or holds the lock or lease.
    Leads,
}

/// A log entry, in the form in which it is displayed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The term or view in which the entry was written.
    pub term: u64,
    /// The entry's label, such as `a=1`.
    pub text: String,
}

/// The observable state of a server at one moment, which is displayed and checked against the
/// safety rules.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct View {
    /// The server's role, reduced to three kinds that apply to every protocol: leading, trying to
    /// lead, or following.
    pub part: Part,
    /// The role's name in the protocol's own terms, such as `primary` or `tail`.
    pub does: &'static str,
    /// The number that selects the server's colour, such as its term, its view or its leader's id;
    /// 0 for none.
    pub term: u64,
    /// The epoch of the server's leadership, if the protocol has epochs. The checker allows
    /// simultaneous leaders in different epochs, because the later leader has made sure that the
    /// earlier one can no longer act.
    pub epoch: u64,
    /// The server's log; empty if the protocol has none.
    pub log: Vec<Entry>,
    /// The number of log entries that the server knows to be committed.
    pub settled: usize,
    /// Whether the checker requires the committed entries to be identical on all servers.
    pub is_agreed: bool,
    /// The server's decided transactions: the request number of each, and whether it committed.
    pub decided: Vec<(u32, bool)>,
}
