//! ZooKeeper's data model: a tree of znodes, and the sessions that own ephemeral ones.
//!
//! The table shares nothing with the keys. It numbers its own transactions with *zxids*: as in
//! ZooKeeper, every write consumes a zxid, even a failed write, and one entry of the log may have
//! many. Applying a [`TreeCommand`] yields an [`Outcome`], from which a member makes responses and
//! watch events (`docs/internals/design/zookeeper.md`).
//!
//! Reading order: `node`, `acl` and `access` (the data), `command` and `outcome` (the interface),
//! `tree`, `index` and `quota` (the table), `writes` and `sessions` (how commands are applied),
//! `import` (migration and backups), `items` (checkpoints).

mod access;
mod acl;
mod codec;
mod command;
mod import;
mod index;
mod items;
mod migration;
mod node;
mod outcome;
mod path;
mod quota;
mod sessions;
mod tree;
mod writes;

pub use access::{Access, MAX_CHECKED_ACL_BYTES};
pub use acl::{Acl, AclEntry, Identity, Scheme, parse_network, perms};
pub use command::{Batch, Connect, ImportStep, Op, TreeCommand, Write};
pub use migration::{HAND_OVER_LEVEL, Migration, Password, Rehearsal, zookeeper_password};
pub use node::{Kind, MAX_TTL_MS, Meta, Node, Record, Stat, read_ahead};
pub use outcome::{Change, Code, Effect, EventType, Outcome, Refusal, WriteResult};
pub use path::{BUILT_IN, CONFIG_PATH, QUOTA_PATH, is_valid_path, parent_path};
pub use quota::{Excess, Limit, Quota, QuotaMode, Usage};
pub use sessions::{MAX_SESSIONS, is_own_session};
pub use tree::{Session, Tree, grace_us};

#[cfg(test)]
mod tests;
