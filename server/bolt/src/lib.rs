//! Reads and writes files of bbolt, the database in which etcd keeps its data: `*.db` files and
//! snapshots.
//!
//! A file is a sequence of pages of 4,096 bytes. Each *bucket* is a B+ tree of key-value pairs. A
//! further tree maps the name of each bucket to the root of its tree.
//!
//! ```text
//! file    = meta meta freelist page…
//! page    = id:u64 kind:u16 count:u16 overflow:u32 contents
//! meta    = magic:u32 version:u32 page_bytes:u32 flags:u32 root:u64 sequence:u64
//!           freelist:u64 pages:u64 transaction:u64 checksum:u64
//! branch  = (position:u32 key_bytes:u32 page:u64)… key…
//! leaf    = (flags:u32 position:u32 key_bytes:u32 value_bytes:u32)… (key value)…
//! ```
//!
//! All numbers are little endian. The contents of a page continue in `overflow` further pages. Of
//! the two meta pages, the one with the higher `transaction` is current. `position` is the offset
//! of an element's key from the element itself.
//!
//! [`File`] writes a whole file sequentially, with little memory. [`read`] reads one bucket, and
//! [`read_all`] all buckets; both validate every number before they use it.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod reading;
mod writing;

pub use reading::{BoltError, Source, len_bytes, read, read_all, read_with_offsets};
pub use writing::{Bucket, File, Put};

const PAGE_BYTES: usize = 4096;
const HEADER_BYTES: usize = 16;
/// The size of an element in a branch or leaf page.
const ELEMENT_BYTES: usize = 16;
const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
const FREELIST: u16 = 16;

/// The flag that marks a leaf element whose value is a bucket.
const IS_BUCKET: u32 = 1;

/// The number of fixed pages at the start of a file: two meta pages and the freelist.
const FIRST_PAGES: u64 = 3;

/// Computes the checksum of a meta page (64-bit FNV-1a).
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    })
}
