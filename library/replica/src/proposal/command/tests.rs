//! Tests of the header that precedes each command in the log.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::machine::borrow_command;
use crate::test_machine::{Append, Text};

const LEVEL: FeatureLevel = FeatureLevel(1);

fn proposal(member: u64, incarnation: u64, attempt: u64) -> ProposalId {
    ProposalId { member: NodeId::new(member).unwrap(), incarnation, attempt }
}

fn put() -> Append {
    Append("value".into())
}

fn encode(id: ProposalId, command: &Append) -> Bytes {
    try_encode(id, command).expect("it can be decoded")
}

fn try_encode(id: ProposalId, command: &Append) -> Option<Bytes> {
    super::encode(
        MachineType::of::<Text>(),
        id,
        &borrow_command::<Text>(command),
        Conditions::default(),
    )
}

fn decode(bytes: &Bytes, level: FeatureLevel) -> Result<(ProposalId, Append), CommandError> {
    match super::decode(MachineType::of::<Text>(), bytes, level)? {
        (id, Body::Machine(command)) => {
            Ok((id, command.erased().as_any().downcast_ref::<Append>().expect("its type").clone()))
        }
        (_, Body::Cluster(_)) => Err(CommandError::Malformed),
    }
}

proptest! {
    #[test]
    fn replacing_the_proposal_id_preserves_the_command(
        member in 1..=u64::MAX,
        incarnation in any::<u64>(),
        attempt in any::<u64>(),
    ) {
        let first = encode(proposal(1, 1, 0), &put());
        // `with_id` is called first with shared bytes, and then with exclusive bytes.
        let shared = first.clone();
        let next = proposal(member, incarnation, attempt);
        let copied = with_id(first, next);
        prop_assert_eq!(decode(&copied, LEVEL), Ok((next, put())));
        prop_assert_eq!(
            decode(&shared, LEVEL),
            Ok((proposal(1, 1, 0), put())),
            "the other's are as they were"
        );
        prop_assert_eq!(decode(&with_id(shared, next), LEVEL), Ok((next, put())));
    }

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(bytes in vec(any::<u8>(), 0..200)) {
        let bytes = Bytes::from(bytes);
        let decoded = decode(&bytes, LEVEL);
        prop_assert!(decoded.is_err() || decode_id(&bytes).is_some());
        let _ = command_bytes(&bytes);
    }
}

#[test]
fn truncated_command_is_rejected() {
    let whole = encode(proposal(1, 2, 3), &put());
    for length in 0..whole.len() {
        let part = whole.slice(..length);
        assert!(decode(&part, LEVEL).is_err(), "{length} bytes");
    }
}

#[test]
fn command_of_a_newer_version_is_rejected_with_the_reason() {
    let whole = encode(proposal(1, 2, 3), &put());
    let changed = |offset: usize, byte: u8| {
        let mut bytes = whole.to_vec();
        bytes[offset] = byte;
        Bytes::from(bytes)
    };
    assert_eq!(decode(&changed(0, 2), LEVEL), Err(CommandError::HeaderVersion(2)));
    let next = LEVEL.0 + 1;
    assert_eq!(
        decode(&changed(1, next), LEVEL),
        Err(CommandError::Level { needed: next, has: LEVEL })
    );
    assert_eq!(decode(&changed(1, next), FeatureLevel(next)), Ok((proposal(1, 2, 3), put())));
    let field = [&whole[..2], &[3, 0], &whole[4..FIXED_BYTES], &[9, 1, 0], &whole[FIXED_BYTES..]]
        .concat()
        .into();
    assert_eq!(decode(&field, LEVEL), Err(CommandError::Field(9)));
    // A member that refuses the command can still read its proposal id; the command is at the same
    // place.
    for newer in [changed(0, 2), changed(1, next), field] {
        assert_eq!(decode_id(&newer), Some(proposal(1, 2, 3)));
        assert_eq!(command_bytes(&newer), command_bytes(&whole));
    }
}

#[test]
fn a_command_that_cannot_be_decoded_is_not_encoded() {
    assert_eq!(try_encode(proposal(1, 2, 3), &Append("two\nlines".into())), None);
}
