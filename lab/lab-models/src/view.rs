//! What can be seen of a server at one moment.

/// The part that a server plays, as a page draws it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Part {
    /// It does what another one says.
    #[default]
    Follows,
    /// It tries to lead.
    Tries,
    /// It decides: a leader, a primary, a coordinator.
    Leads,
}

/// An entry of a log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The term or view in which it was written.
    pub term: u64,
    /// What it says.
    pub text: String,
}

/// What can be seen of a server.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct View {
    /// Its part.
    pub part: Part,
    /// Its part in a word or two, in the words of the protocol.
    pub does: &'static str,
    /// Its term, its view, or the number of its leader: what colours it. 0 for none.
    pub term: u64,
    /// If the protocol numbers its leaders, the number of this one: two of different numbers may
    /// lead at a time, for the later one has seen to it that the earlier one can do no more.
    pub epoch: u64,
    /// Its log, if it has one.
    pub log: Vec<Entry>,
    /// How much of the log it knows to be settled.
    pub settled: usize,
    /// Whether what is settled must be the same on all servers, entry by entry.
    pub is_agreed: bool,
    /// The transactions that it has decided, and whether it has committed them.
    pub decided: Vec<(u32, bool)>,
}
