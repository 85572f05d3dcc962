//! Files of bbolt, the database in which etcd keeps its data: `*.db`, and snapshots.
//!
//! A file is a sequence of pages of 4,096 bytes. Each *bucket* is a B+ tree of pairs. The names of
//! the buckets are themselves a tree, whose values say where each bucket's tree begins.
//!
//! ```text
//! file    = meta meta freelist page…
//! page    = id:u64 kind:u16 count:u16 overflow:u32 contents      `overflow` further pages belong to it
//! meta    = magic:u32 version:u32 page_bytes:u32 flags:u32 root:u64 sequence:u64 freelist:u64 pages:u64
//!           transaction:u64 checksum:u64                         of the two, the one of the newer transaction counts
//! branch  = (position:u32 key_bytes:u32 page:u64)… key…          `position` counts from the element itself
//! leaf    = (flags:u32 position:u32 key_bytes:u32 value_bytes:u32)… (key value)…
//! ```
//!
//! All numbers are little endian. [`File`] writes a whole file from its first byte to its last,
//! with little memory. [`read`] reads a bucket, and [`read_all`] all of them; they check every
//! number before they use it.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod reading;
mod writing;

pub use reading::{BoltError, Source, len_bytes, read, read_all, read_with_offsets};
pub use writing::{Bucket, File, Pairs};

const PAGE_BYTES: usize = 4096;
const HEADER_BYTES: usize = 16;
/// An element of a branch or a leaf.
const ELEMENT_BYTES: usize = 16;
const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
const FREELIST: u16 = 16;

/// The flag of a leaf's element whose value is a bucket.
const IS_BUCKET: u32 = 1;

/// The two metas, and the list of free pages.
const FIRST_PAGES: u64 = 3;

/// The checksum of a meta page: FNV-1a.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    })
}
