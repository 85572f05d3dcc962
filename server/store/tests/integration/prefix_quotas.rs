//! The quotas of prefixes, and the sizes that reports are made of, against the reference model.
//! The store is replaced at random times by one that is restored or imported.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use tenure_store::checkpoint::{Imported, Verifier, Writer, import};
use tenure_store::{Command, LeaseCommand, Store};

use crate::common::arbitrary::{quota_command, usual_command};
use crate::common::model::Model;
use crate::common::restore;
use crate::properties::{apply_to_both, compare_all};

#[derive(Debug, Clone)]
enum Step {
    Apply(Command),
    /// Compacts all but this many revisions.
    Compact(i64),
    /// Writes a checkpoint, and restarts from it.
    Restart {
        is_incremental: bool,
    },
    Import,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        40 => usual_command().prop_map(Step::Apply),
        5 => quota_command().prop_map(Step::Apply),
        1 => (0..4_i64).prop_map(Step::Compact),
        4 => prop::bool::weighted(0.8).prop_map(|is_incremental| Step::Restart { is_incremental }),
        1 => Just(Step::Import),
    ]
}

struct Fixture {
    store: Store,
    model: Model,
    /// The concatenated parts of the checkpoint.
    parts: Vec<u8>,
    /// The revision of the last part.
    saved_revision: Option<i64>,
}

impl Fixture {
    /// Creates a store that has leases, so that most leased puts and exactly-once writes succeed.
    fn new() -> Fixture {
        let mut fixture = Fixture {
            store: Store::new(),
            model: Model::new(),
            parts: Vec::new(),
            saved_revision: None,
        };
        for id in 1..4 {
            fixture.apply(&Command::Leases(LeaseCommand::Grant { id, ttl_s: 10 * id }));
        }
        fixture
    }

    fn apply(&mut self, command: &Command) {
        apply_to_both(&mut self.store, &mut self.model, command);
    }

    fn restart(&mut self, is_incremental: bool) {
        // Each part must end at a later index than the previous one.
        self.store.apply_nothing(self.store.applied_index() + 1);
        let state = self.store.snapshot();
        let since = self.saved_revision.filter(|&it| is_incremental && state.can_build_on(it));
        let mut verifier = Verifier::new(state.clone(), since.unwrap_or(0));
        let writer = if let Some(since) = since {
            Writer::part(state, since)
        } else {
            self.parts.clear();
            Writer::new(state)
        };
        self.parts.extend(writer.inspect(|block| verifier.push(block).unwrap()).flatten());
        verifier.finish().unwrap();
        let restored = restore(&self.parts).unwrap();
        assert_eq!(restored.state_hash(), self.store.state_hash());
        self.saved_revision = Some(restored.revision());
        self.store = restored;
    }

    fn import(&mut self) {
        let state = self.store.snapshot();
        let rest = Imported {
            leases: state.leases().copied().collect(),
            quotas: state.quotas().to_commands(),
            ..Imported::default()
        };
        self.store =
            import(state.revision(), state.compact_revision(), state.records(), rest).unwrap();
        self.saved_revision = None;
        // A backup has no responses of exactly-once writes.
        self.model.responses.clear();
    }

    fn compare_sizes(&self) {
        let state = self.store.snapshot();
        let usage: Vec<_> = state.quotas().prefixes().map(|(prefix, it)| (prefix, *it)).collect();
        assert_eq!(usage, self.model.usage());
        assert!(state.quotas().rates().eq(&self.model.rates));
        for prefix in [&b""[..], b"a", b"ab", b"bb", b"\xff"] {
            assert_eq!(sorted(state.live_sizes(prefix)), self.model.live_sizes(prefix));
        }
        assert_eq!(sorted(state.history_sizes()), sorted(history_sizes(&self.model)));
    }
}

fn sorted<'a>(sizes: impl Iterator<Item = (&'a [u8], usize)>) -> Vec<(Bytes, usize)> {
    let mut sizes: Vec<_> = sizes.map(|(key, len)| (Bytes::copy_from_slice(key), len)).collect();
    sizes.sort();
    sizes
}

/// Returns the versions that became obsolete after the compact revision: a tombstone does so at
/// once, and a put with the next change of its key.
fn history_sizes(model: &Model) -> impl Iterator<Item = (&[u8], usize)> {
    model.changes.iter().enumerate().filter_map(|(at, change)| {
        let next = model.changes[at + 1..].iter().find(|next| next.key == change.key);
        let end = if change.version == 0 { change } else { next? };
        (end.mod_revision > model.compact_revision).then(|| (&change.key[..], change.value.len()))
    })
}

proptest! {
    #[test]
    fn quotas_and_sizes_match_the_reference_model(steps in vec(step(), 0..80)) {
        let mut fixture = Fixture::new();
        for step in steps {
            match step {
                Step::Apply(command) => fixture.apply(&command),
                Step::Compact(kept) => {
                    fixture.apply(&Command::compact(fixture.model.revision - kept));
                }
                Step::Restart { is_incremental } => fixture.restart(is_incremental),
                Step::Import => fixture.import(),
            }
            fixture.compare_sizes();
        }
        compare_all(&fixture.store, &fixture.model);
    }
}
