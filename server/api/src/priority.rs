//! Election priorities. etcd's messages have no field for them, so they travel as gRPC metadata.

use std::collections::BTreeMap;

use tonic::metadata::MetadataMap;

/// The metadata key that makes a `MemberUpdate` request set the member's priority, given in
/// decimal, instead of its peer URLs.
pub const SET_PRIORITY: &str = "tenure-election-priority";
/// The metadata key of the [`Priorities`] in a response. The value is a comma-separated list of
/// `ID=PRIORITY`, with hexadecimal member ids.
const PRIORITIES: &str = "tenure-election-priorities";

/// The election priority of each member, by its id. The responses to `MemberList` and to a change
/// of a priority carry them.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Priorities(pub BTreeMap<u64, u32>);

impl Priorities {
    /// Reads the priorities from a response's metadata. Returns `None` if they are malformed, or
    /// the server does not support them.
    pub fn from_metadata(metadata: &MetadataMap) -> Option<Priorities> {
        let parse = |pair: &str| {
            let (id, priority) = pair.split_once('=')?;
            Some((u64::from_str_radix(id, 16).ok()?, priority.parse().ok()?))
        };
        let text = metadata.get(PRIORITIES)?.to_str().ok()?;
        text.split(',').map(parse).collect::<Option<_>>().map(Priorities)
    }

    /// Adds the priorities to a response's metadata.
    pub fn add_to(&self, metadata: &mut MetadataMap) {
        let pairs: Vec<String> =
            self.0.iter().map(|(id, priority)| format!("{id:x}={priority}")).collect();
        if let Ok(value) = pairs.join(",").parse() {
            metadata.insert(PRIORITIES, value);
        }
    }

    /// The priority of the member `id`; 0 by default.
    pub fn of(&self, id: u64) -> u32 {
        self.0.get(&id).copied().unwrap_or(0)
    }

    /// Whether any member has a priority other than the default.
    pub fn are_used(&self) -> bool {
        self.0.values().any(|&priority| priority > 0)
    }
}
