//! Tests of the feature `serde`: valid values round-trip, invalid ones are rejected, and no input
//! makes the decoder panic.

use proptest::prelude::*;
use tenure_raft::{Configuration, Envelope, HardState, Message, NodeId, Payload};

use crate::arbitrary::{message, term};

fn envelope() -> impl Strategy<Value = Envelope> {
    let id = || (1..=u64::MAX).prop_map(|id| NodeId::new(id).expect("not zero"));
    (id(), id(), term(), message()).prop_map(|(from, to, term, message)| Envelope {
        from,
        to,
        term,
        message,
    })
}

/// Returns the configurations in a message's entries or snapshot.
fn configurations(message: &Message) -> Vec<&Configuration> {
    match message {
        Message::AppendEntries { slice, .. } => {
            let configuration = slice.entries().iter().filter_map(|entry| match &entry.payload {
                Payload::Configuration(configuration) => Some(&**configuration),
                Payload::Empty | Payload::Command(_) => None,
            });
            configuration.collect()
        }
        Message::InstallSnapshot { snapshot, .. } => vec![&snapshot.configuration],
        _ => Vec::new(),
    }
}

fn is_valid(configuration: &Configuration) -> bool {
    *configuration == Configuration::default() || configuration.check().is_ok()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 5_000,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// A message round-trips through the codec, unless it contains an invalid configuration, which
    /// the decoder rejects.
    #[test]
    fn message_round_trips(envelope in envelope()) {
        let bytes = postcard::to_stdvec(&envelope).expect("every message can be encoded");
        let decoded = postcard::from_bytes::<Envelope>(&bytes).ok();
        let is_valid = configurations(&envelope.message).into_iter().all(is_valid);
        prop_assert_eq!(decoded, is_valid.then_some(envelope));
    }

    #[test]
    fn hard_state_round_trips(current_term in term(), voted_for in any::<u64>()) {
        let hard_state = HardState { current_term, voted_for: NodeId::new(voted_for) };
        let bytes = postcard::to_stdvec(&hard_state).expect("every hard state can be encoded");
        prop_assert_eq!(postcard::from_bytes(&bytes), Ok(hard_state));
    }

    #[test]
    fn decoder_never_panics_on_arbitrary_bytes(
        bytes in proptest::collection::vec(any::<u8>(), 0..200),
    ) {
        let _ = postcard::from_bytes::<Envelope>(&bytes);
    }

    /// A valid message with one changed byte, or a truncated one, never makes the decoder panic.
    /// Such input reaches deeper than random bytes, most of which are rejected immediately.
    #[test]
    fn decoder_never_panics_on_corrupt_messages(
        envelope in envelope(),
        at in any::<prop::sample::Index>(),
        byte: u8
    ) {
        let mut bytes = postcard::to_stdvec(&envelope).expect("every message can be encoded");
        let at = at.index(bytes.len());
        bytes[at] = byte;
        let _ = postcard::from_bytes::<Envelope>(&bytes);
        let _ = postcard::from_bytes::<Envelope>(&bytes[..at]);
    }
}

#[test]
fn zero_node_id_is_rejected() {
    assert_eq!(postcard::from_bytes::<NodeId>(&[1]), Ok(NodeId::new(1).expect("not zero")));
    assert!(postcard::from_bytes::<NodeId>(&[0]).is_err());
}

/// The decoder rejects a slice whose entries have the indexes 2 and 4.
#[test]
fn a_slice_with_a_hole_is_refused() {
    // The encoding is the term and index of `prev` and the number of entries, then each entry's
    // term, index, time and payload kind.
    let slice = |last| [1, 1, 2, /* entries: */ 1, 2, 0, 0, 1, last, 0, 0];
    assert!(postcard::from_bytes::<tenure_raft::LogSlice>(&slice(3)).is_ok());
    assert!(postcard::from_bytes::<tenure_raft::LogSlice>(&slice(4)).is_err());
}
