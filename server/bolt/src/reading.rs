//! Reads a bucket of a file whose bytes may be anything.

use std::fs;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use crate::{
    BRANCH, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, PAGE_BYTES, VERSION, checksum,
};

/// A tree of more levels than any file can need.
const MAX_DEPTH: usize = 32;

/// A page with its overflow is no longer than this: it has two pairs or a few more, and no request
/// is nearly as large.
const MAX_PAGE_BYTES: usize = 1 << 30;

/// The file is not a bbolt database, or is corrupt.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BoltError {
    /// Neither of the two first pages describes a database.
    #[error("not a bbolt database, or a corrupt one")]
    NoMeta,
    /// A page is not where it should be, or not what it should be.
    #[error("page {0} is damaged")]
    Page(u64),
    /// The file is shorter than the database in it.
    #[error("the file is truncated: it should have {0} bytes")]
    CutOff(u64),
}

/// The bytes of a database, in memory or in a file of any size.
pub trait Source {
    /// How many there are.
    fn len_bytes(&self) -> u64;
    /// Some of them; none if they cannot be read.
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

/// The flags, the key and the value of an element, and where the value is in the file.
type Take<'a> = &'a mut dyn FnMut(u32, Bytes, Bytes, u64);

/// The length of the database: what follows does not belong to it.
pub fn len_bytes(file: &dyn Source) -> Result<u64, BoltError> {
    Ok(Pages::open(file)?.len_bytes)
}

/// Gives the name of each bucket to `take`, by itself and then with each of its pairs, in the order
/// of the names and the keys. What was taken before an error must not be used.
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
            take(&name, Some((key, value)))
        })?;
    }
    Ok(())
}

/// Gives all pairs of a bucket to `take`, in the order of the keys; none if there is no such
/// bucket. What was taken before an error must not be used.
pub fn read(
    file: &dyn Source,
    bucket: &str,
    mut take: impl FnMut(Bytes, Bytes),
) -> Result<(), BoltError> {
    read_with_offsets(file, bucket, |key, value, _| take(key, value))
}

/// Like [`read`], and also passes the offset of each value in the file.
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
    /// Finds the newer of the valid metas. The second one is at the end of the first page, whose
    /// size only the first one says.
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
            return Err(BoltError::CutOff(len_bytes));
        }
        Ok(Pages { file, page_bytes, len_bytes, root })
    }

    /// The pairs of a bucket, from the value that describes it. Those of a small one stand in the
    /// value itself.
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

    /// Visits a tree. `seen` counts the bytes of its pages, which cannot be more than those of the
    /// file: in a damaged one, pages may overlap, or be a circle.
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

    /// A page with those that belong to it.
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

/// Visits the pairs of a leaf; `None` if it is damaged. Pairs that overlap could be many times as
/// large as their page.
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
