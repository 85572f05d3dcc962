//! Stores large values in files that are part of the checkpoints
//! (`docs/internals/design/store.md`).
//!
//! Reading order: `file`, `table`, `compression` and `writer` (one file), `file_set` (the files
//! of a checkpoint), `storage` (when files are written, merged and removed), `repair`, `salvage`,
//! `cache`.

mod cache;
mod compression;
mod file;
mod file_set;
mod repair;
mod salvage;
mod storage;
mod table;
mod writer;

pub use self::cache::ValueCache;
pub(crate) use self::repair::{repair, request, serve};
pub(crate) use self::salvage::Salvage;
pub use self::salvage::Salvaged;
pub(crate) use self::storage::Storage;
pub use self::storage::{UnreadableValue, ValueOptions, ValueStatus};
