//! A real state that applies the committed log without faults.
//!
//! Whether a quota or the space for idempotency keys rejects an entry depends on sizes, which the
//! checkers' model does not track. So the model follows the decisions of this state, and the
//! checkers `quota` and `retries` judge whether each was allowed.

use tenure_kv::{Kv, ValueOptions, Written};
use tenure_raft::{Entry, Index, Payload};
use tenure_replica::{AnyOutput, Failure, State, command_bytes};
use tenure_sim_cluster::history::History;
use tenure_store::{Command, Store};

/// A fault-free state, which applies entries only when a result is needed.
#[derive(Clone)]
pub(super) struct Reference {
    state: State,
    applied_index: Index,
}

impl Reference {
    pub(super) fn new() -> Reference {
        let values = ValueOptions { threshold_bytes: usize::MAX, ..ValueOptions::default() };
        let state = State::new(Kv::default().with_values(values), Index(0));
        Reference { state, applied_index: Index(0) }
    }

    pub(super) fn store(&self) -> &Store {
        self.state.machine::<Kv>().store()
    }

    /// Whether the first leader has set the cluster's levels.
    pub(super) fn has_levels(&self) -> bool {
        self.state.has_feature_level()
    }

    /// Applies the committed entries of `history` that are still missing.
    pub(super) fn catch_up(&mut self, history: &History) {
        while self.applied_index < history.committed.last_index() {
            let id = history.committed.id_at(self.applied_index.next());
            self.apply(history.entry(id).expect("a committed entry is known"), history);
        }
    }

    /// Applies the next entry, and returns the result of its command, if it has one.
    pub(super) fn apply(
        &mut self,
        entry: Entry,
        history: &History,
    ) -> Option<Result<Written, Failure>> {
        self.applied_index = entry.id.index;
        let mut configurations = history.configurations.iter();
        let (_, before) = configurations.rfind(|(index, _)| *index < entry.id.index)?;
        // The checker `operations` reports an entry that cannot be applied.
        let result = self.state.replay(entry, before).ok()??;
        Some(result.map(AnyOutput::downcast::<Kv>))
    }

    /// The size of the response that the next entry stores if its idempotency key is new, in bytes.
    pub(super) fn kept_bytes(&self, entry: &Entry) -> Option<u64> {
        let Payload::Command(bytes) = &entry.payload else { return None };
        let command = Command::decode(&command_bytes(bytes)?).ok()?;
        let mut store = self.store().clone();
        store.set_time(entry.time.0);
        let _ = store.apply_without_response(store.applied_index() + 1, &command);
        Some(store.take_kept_response()?.len() as u64)
    }
}
