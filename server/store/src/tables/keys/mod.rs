//! The keys, with their revisions and their history.
//!
//! Reading order: `request`, `response` and `check` (requests and responses), `record`, `history`,
//! `bases`, `tree`, `totals`, `values` and `state` (the data), `read`, `write`, `txn`, `compaction`
//! and `command` (the operations), `needs` and `lost` (values that cannot be read), `codec`,
//! `checkpoint` and `hash_kv` (encodings), `invariants`, and `table` (the common interface of all
//! tables).

pub(crate) mod bases;
pub(crate) mod check;
pub(crate) mod checkpoint;
pub(crate) mod codec;
pub(crate) mod command;
pub(crate) mod compaction;
pub(crate) mod hash_kv;
pub(crate) mod history;
pub(crate) mod interval;
pub(crate) mod invariants;
pub(crate) mod lost;
pub(crate) mod needs;
mod numbers;
pub(crate) mod read;
pub(crate) mod record;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod state;
pub(crate) mod table;
pub(crate) mod totals;
pub(crate) mod tree;
pub(crate) mod txn;
pub(crate) mod values;
pub(crate) mod write;
