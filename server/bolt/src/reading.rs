//! Reads buckets from an untrusted file: corrupt input never causes a panic.

use std::fs;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use crate::{
    BRANCH, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, PAGE_BYTES, VERSION, checksum,
};

/// Maximum depth of a tree. No valid file needs as many levels.
const MAX_DEPTH: usize = 32;

/// Maximum size of a page with its overflow pages. Even an overflowing page holds only a few
/// key-value pairs, and no request can write a pair of nearly this size.
const MAX_PAGE_BYTES: usize = 1 << 30;

/// The file is not a bbolt database, or is corrupt.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BoltError {
    /// Neither of the first two pages is a valid meta page.
    #[error("not a bbolt database, or a corrupt one")]
    NoMeta,
    /// The page with this id is outside the database, or has invalid contents.
    #[error("page {0} is damaged")]
    Page(u64),
    /// The file is shorter than the size that its meta page states, which is given here in bytes.
    #[error("the file is truncated: it should have {0} bytes")]
    Truncated(u64),
}

/// The bytes of a database, in memory or in a file of any size.
pub trait Source {
    /// The total length, in bytes.
    fn len_bytes(&self) -> u64;
    /// Reads `len` bytes at `offset`. Returns `None` if they cannot all be read.
    fn read_at(&self, offset: u64, len: usize) -> Option<Bytes>;
}

impl Source for Bytes {
    fn len_bytes(&self) -> u64 {
        self.len() as u64
    }

    fn read_at(&self, offset: u64, len: usize) -> Option<Bytes> {
        Some(self.slice_ref(self.get(usize::try_from(offset).ok()?..)?.get(..len)?))
    }
}

impl Source for fs::File {
    fn len_bytes(&self) -> u64 {
        self.metadata().map_or(0, |metadata| metadata.len())
    }

    fn read_at(&self, offset: u64, len: usize) -> Option<Bytes> {
        let mut bytes = vec![0; len];
        self.read_exact_at(&mut bytes, offset).ok().map(|()| bytes.into())
    }
}

/// A callback for each leaf element. Its arguments are the flags, the key, the value, and the
/// value's offset in the file.
type Take<'a> = &'a mut dyn FnMut(u32, Bytes, Bytes, u64);

/// Returns the length of the database in bytes. The file may be longer: a snapshot ends with a
/// checksum.
///
/// # Errors
///
/// Fails if the file has no valid meta page, or is truncated.
pub fn len_bytes(file: &dyn Source) -> Result<u64, BoltError> {
    Ok(Pages::open(file)?.len_bytes)
}

/// Visits all buckets in name order, and their key-value pairs in key order.
///
/// For each bucket, `take` is called with the bucket's name and `None`, and then with the name and
/// each pair.
///
/// # Errors
///
/// Fails if the file is corrupt or truncated. The caller must then discard everything that `take`
/// has received.
pub fn read_all(
    file: &dyn Source,
    mut take: impl FnMut(&Bytes, Option<(Bytes, Bytes)>),
) -> Result<(), BoltError> {
    let file = Pages::open(file)?;
    let mut buckets = Vec::new();
    let mut seen = 0;
    file.walk(file.root, 0, &mut seen, &mut |flags, name, bucket, offset| {
        if flags == IS_BUCKET {
            buckets.push((name, (bucket, offset)));
        }
    })?;
    for (name, bucket) in buckets {
        take(&name, None);
        file.walk_bucket(&bucket, &mut seen, &mut |_, key, value, _| {
            take(&name, Some((key, value)));
        })?;
    }
    Ok(())
}

/// Calls `take` with each key and value of a bucket, in key order. A missing bucket is treated as
/// empty.
///
/// # Errors
///
/// Fails if the file is corrupt or truncated. The caller must then discard everything that `take`
/// has received.
pub fn read(
    file: &dyn Source,
    bucket: &str,
    mut take: impl FnMut(Bytes, Bytes),
) -> Result<(), BoltError> {
    read_with_offsets(file, bucket, |key, value, _| take(key, value))
}

/// Like [`read`], and also passes the offset of each value in the file.
///
/// # Errors
///
/// The same as for [`read`].
pub fn read_with_offsets(
    file: &dyn Source,
    bucket: &str,
    mut take: impl FnMut(Bytes, Bytes, u64),
) -> Result<(), BoltError> {
    let file = Pages::open(file)?;
    let mut root = None;
    file.walk(file.root, 0, &mut 0, &mut |flags, key, value, offset| {
        if flags == IS_BUCKET && key == bucket {
            root = Some((value, offset));
        }
    })?;
    match root {
        None => Ok(()),
        Some(root) => {
            file.walk_bucket(&root, &mut 0, &mut |_, key, value, offset| take(key, value, offset))
        }
    }
}

struct Pages<'a> {
    file: &'a dyn Source,
    page_bytes: usize,
    len_bytes: u64,
    root: u64,
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

impl<'a> Pages<'a> {
    /// Opens a database at the newest of its valid meta pages.
    ///
    /// The offset of the second meta page depends on the page size, and the first meta page, which
    /// states that size, may be corrupt. So every supported page size is tried.
    fn open(file: &'a dyn Source) -> Result<Pages<'a>, BoltError> {
        let sizes = [PAGE_BYTES, 1 << 13, 1 << 14, 1 << 15, 1 << 16];
        let starts = [0].into_iter().chain(sizes);
        let metas = starts.filter_map(|start| {
            let meta = &file.read_at((start + HEADER_BYTES) as u64, 64)?;
            let is_valid = u32_at(meta, 0)? == MAGIC
                && u32_at(meta, 4)? == VERSION
                && u64_at(meta, 56)? == checksum(&meta[..56]);
            let page_bytes = u32_at(meta, 8)? as usize;
            (is_valid && sizes.contains(&page_bytes)).then_some(())?;
            let len_bytes = u64_at(meta, 40)?.checked_mul(page_bytes as u64)?;
            Some((u64_at(meta, 48)?, page_bytes, len_bytes, u64_at(meta, 16)?))
        });
        let (_, page_bytes, len_bytes, root) = metas.max().ok_or(BoltError::NoMeta)?;
        if len_bytes > file.len_bytes() {
            return Err(BoltError::Truncated(len_bytes));
        }
        Ok(Pages { file, page_bytes, len_bytes, root })
    }

    /// Visits the key-value pairs of a bucket, given the bucket's value in the root tree and the
    /// file offset of that value. A small bucket has no pages of its own: its leaf is stored inline
    /// in the value.
    fn walk_bucket(
        &self,
        (bucket, offset): &(Bytes, u64),
        seen: &mut usize,
        take: Take<'_>,
    ) -> Result<(), BoltError> {
        let damaged = BoltError::Page(self.root);
        match u64_at(bucket, 0).ok_or(damaged.clone())? {
            0 if bucket.len() >= 2 * HEADER_BYTES => {
                let page = bucket.slice(HEADER_BYTES..);
                leaf(&page, offset + HEADER_BYTES as u64, take).ok_or(damaged)
            }
            0 => Err(damaged),
            root => self.walk(root, 0, seen, take),
        }
    }

    /// Visits the key-value pairs of the tree whose root is page `id`.
    ///
    /// `seen` sums up the bytes of the visited pages. The walk fails if the sum exceeds the size of
    /// the database, since the pages of a corrupt file may overlap or form a cycle.
    fn walk(
        &self,
        id: u64,
        depth: usize,
        seen: &mut usize,
        take: Take<'_>,
    ) -> Result<(), BoltError> {
        let damaged = || BoltError::Page(id);
        let page = self.page(id).ok_or_else(damaged)?;
        *seen += page.len();
        if depth > MAX_DEPTH || *seen as u64 > self.len_bytes {
            return Err(damaged());
        }
        let (kind, count) = kind_and_count(&page).ok_or_else(damaged)?;
        match kind {
            LEAF => leaf(&page, id * self.page_bytes as u64, take).ok_or_else(damaged),
            BRANCH => {
                for number in 0..count {
                    let child = u64_at(&page, HEADER_BYTES + number * ELEMENT_BYTES + 8)
                        .ok_or_else(damaged)?;
                    self.walk(child, depth + 1, seen, take)?;
                }
                Ok(())
            }
            _ => Err(damaged()),
        }
    }

    /// Reads a page together with its overflow pages. Returns `None` if the page is invalid or
    /// unreadable.
    fn page(&self, id: u64) -> Option<Bytes> {
        let start =
            id.checked_mul(self.page_bytes as u64).filter(|&start| start < self.len_bytes)?;
        let first = self
            .file
            .read_at(start, self.page_bytes)
            .filter(|first| u64_at(first, 0) == Some(id))?;
        let len = (u32_at(&first, 12)? as usize).checked_add(1)?.checked_mul(self.page_bytes)?;
        (len <= MAX_PAGE_BYTES && len as u64 <= self.len_bytes - start).then_some(())?;
        if len == first.len() { Some(first) } else { self.file.read_at(start, len) }
    }
}

fn kind_and_count(page: &[u8]) -> Option<(u16, usize)> {
    let word = u32_at(page, 8)?;
    Some((word as u16, (word >> 16) as usize))
}

/// Visits the key-value pairs of a leaf page. Returns `None` if the page is corrupt.
///
/// The total size of the pairs must not exceed that of the page: overlapping pairs could otherwise
/// yield many times as much data.
fn leaf(page: &Bytes, offset: u64, take: Take<'_>) -> Option<()> {
    let (kind, count) = kind_and_count(page)?;
    (kind == LEAF).then_some(())?;
    let mut seen = 0;
    for number in 0..count {
        let element = HEADER_BYTES + number * ELEMENT_BYTES;
        let [flags, position, key_bytes, value_bytes] =
            [0, 4, 8, 12].map(|at| u32_at(page, element + at).map(|number| number as usize));
        let key = element.checked_add(position?)?;
        let value = key.checked_add(key_bytes?)?;
        let end = value.checked_add(value_bytes?)?;
        seen += end - key;
        (end <= page.len() && seen <= page.len()).then_some(())?;
        take(flags? as u32, page.slice(key..value), page.slice(value..end), offset + value as u64);
    }
    Some(())
}
