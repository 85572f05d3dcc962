//! The names by which a tool for keys finds out that a Tenure cluster also has ZooKeeper's znodes.

/// The metadata key with which a `Status` request asks whether the cluster has znodes other than
/// the built-in ones. If so, the response has the key too.
pub const HAS_ZNODES: &str = "tenure-has-znodes";

/// The bucket of a snapshot file that holds the records of the znode tree, keyed by consecutive
/// numbers.
pub const ZNODES_BUCKET: &str = "tenureZnodes";

/// The number of records that [`ZNODES_BUCKET`] always has: a header, and the built-in znodes.
pub const BUILT_IN_RECORDS: usize = 5;
