//! Tests of how the members' context is carried through a membership change.

use super::*;

fn n(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

fn with_context(ids: &[u64], context: &[(u64, &'static str)]) -> Configuration {
    let context = context.iter().map(|&(id, text)| (n(id), Bytes::from_static(text.as_bytes())));
    Configuration {
        context: context.collect(),
        ..Configuration::from_voters(ids.iter().copied().map(n))
    }
}

#[test]
fn the_context_of_a_server_lasts_as_long_as_the_server_is_a_member() {
    let before = with_context(&[1, 2], &[(1, "a"), (2, "b")]);
    let joint = before.joint_with(&with_context(&[1, 3], &[(3, "c"), (4, "no member")]));
    assert_eq!(joint.context, with_context(&[], &[(1, "a"), (2, "b"), (3, "c")]).context);
    let after = joint.without_old_voters();
    assert_eq!(after, with_context(&[1, 3], &[(1, "a"), (3, "c")]));
    // A change of context alone needs no joint configuration.
    let moved = after.joint_with(&with_context(&[1, 3], &[(3, "d")]));
    assert_eq!(moved, with_context(&[1, 3], &[(1, "a"), (3, "d")]));
    assert!(moved.has_same_members(&after) && !moved.has_same_members(&before));
}
