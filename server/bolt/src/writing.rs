//! Writes a whole file sequentially. The meta pages at its start refer to the root, which is
//! written last, so the trees are laid out twice: the first pass only counts pages.

use std::convert::Infallible;

use bytes::Bytes;

use crate::{
    BRANCH, ELEMENT_BYTES, FIRST_PAGES, FREELIST, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META,
    PAGE_BYTES, VERSION, checksum,
};

/// An iterator over key-value pairs, in key order.
pub type Pairs = Box<dyn Iterator<Item = (Bytes, Bytes)>>;

/// A bucket that is to be written.
pub struct Bucket {
    /// The bucket's name.
    pub name: &'static str,
    /// Returns the bucket's key-value pairs. It is called once to lay out the file and again to
    /// write it, and must yield the same keys and value lengths each time.
    pub pairs: Box<dyn Fn() -> Pairs + Send>,
}

/// A file that is to be written.
pub struct File {
    /// The buckets, sorted by name.
    buckets: Vec<Bucket>,
    root: u64,
    pages: u64,
}

impl File {
    /// Lays out a file with these buckets.
    pub fn new(mut buckets: Vec<Bucket>) -> File {
        buckets.sort_unstable_by_key(|bucket| bucket.name);
        let mut layout = Pages { next: FIRST_PAGES, sink: |_: &[u8]| Ok::<_, Infallible>(()) };
        let Ok(root) = layout.buckets(&buckets);
        File { buckets, root, pages: layout.next }
    }

    /// The length of the file, in bytes.
    pub fn len_bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// Writes the file by passing each page, together with its overflow pages, to `sink`.
    ///
    /// # Errors
    ///
    /// Returns the first error of `sink`.
    pub fn write<E>(&self, mut sink: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        for transaction in [0, 1] {
            sink(&self.meta(transaction))?;
        }
        sink(&page(2, FREELIST, 0, &[]))?;
        let mut pages = Pages { next: FIRST_PAGES, sink };
        let root = pages.buckets(&self.buckets)?;
        assert!(
            (root, pages.next) == (self.root, self.pages),
            "both passes lay out the same pages"
        );
        Ok(())
    }

    fn meta(&self, transaction: u64) -> Vec<u8> {
        let mut meta = Vec::new();
        for number in [MAGIC, VERSION, PAGE_BYTES as u32, 0] {
            meta.extend(number.to_le_bytes());
        }
        let freelist = 2_u64;
        for number in [self.root, 0, freelist, self.pages, transaction] {
            meta.extend(number.to_le_bytes());
        }
        meta.extend(checksum(&meta).to_le_bytes());
        page(transaction, META, 0, &meta)
    }
}

/// Encodes a page with its header, padded with zeros to a multiple of the page size.
fn page(id: u64, kind: u16, count: usize, contents: &[u8]) -> Vec<u8> {
    let length = (HEADER_BYTES + contents.len()).next_multiple_of(PAGE_BYTES);
    let overflow = (length / PAGE_BYTES - 1) as u32;
    let mut page = Vec::with_capacity(length);
    page.extend(id.to_le_bytes());
    page.extend(kind.to_le_bytes());
    page.extend((count as u16).to_le_bytes());
    page.extend(overflow.to_le_bytes());
    page.extend_from_slice(contents);
    page.resize(length, 0);
    page
}

/// Assigns consecutive ids to pages, and passes them to a sink in that order.
struct Pages<S> {
    next: u64,
    sink: S,
}

/// The elements that have been collected for one branch or leaf page.
#[derive(Default)]
struct PageBuilder {
    /// The key of the first element.
    first: Bytes,
    count: usize,
    /// The header of each element: `[flags, position, key length, value length]`, and the child's
    /// page id if this is a branch page. `position` is the offset of the key in `data`; `contents`
    /// converts it to an offset from the header.
    elements: Vec<([u32; 4], u64)>,
    data: Vec<u8>,
}

impl PageBuilder {
    fn is_full(&self, key: &[u8], value: &[u8]) -> bool {
        let length = HEADER_BYTES
            + (self.count + 1) * ELEMENT_BYTES
            + self.data.len()
            + key.len()
            + value.len();
        self.count > 0 && length > PAGE_BYTES
    }

    fn put(&mut self, flags: u32, key: &Bytes, value: &[u8], child: u64) {
        if self.count == 0 {
            self.first = key.clone();
        }
        let position = self.data.len() as u32;
        let key_bytes = key.len() as u32;
        let value_bytes = value.len() as u32;
        self.elements.push(([flags, position, key_bytes, value_bytes], child));
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
        self.count += 1;
    }

    fn contents(&self, kind: u16) -> Vec<u8> {
        let mut contents = Vec::with_capacity(self.count * ELEMENT_BYTES + self.data.len());
        for (number, (&[flags, position, key_bytes, value_bytes], child)) in
            self.elements.iter().map(|(element, child)| (element, child)).enumerate()
        {
            let position = position + ((self.count - number) * ELEMENT_BYTES) as u32;
            let (head, tail) = if kind == BRANCH {
                ([position, key_bytes], child.to_le_bytes())
            } else {
                let tail = u64::from(key_bytes) | u64::from(value_bytes) << 32;
                ([flags, position], tail.to_le_bytes())
            };
            contents.extend(head.into_iter().flat_map(u32::to_le_bytes));
            contents.extend(tail);
        }
        contents.extend_from_slice(&self.data);
        contents
    }
}

impl<E, S: FnMut(&[u8]) -> Result<(), E>> Pages<S> {
    /// Writes all buckets, and then the tree of their names. Returns the id of that tree's root
    /// page.
    fn buckets(&mut self, buckets: &[Bucket]) -> Result<u64, E> {
        let mut roots = Vec::new();
        for bucket in buckets {
            let root = self.tree((bucket.pairs)(), 0)?;
            // A bucket's value is its root page and a sequence number, which is unused.
            let value = [root.to_le_bytes(), [0; 8]].concat();
            roots.push((Bytes::from_static(bucket.name.as_bytes()), Bytes::from(value)));
        }
        self.tree(Box::new(roots.into_iter()), IS_BUCKET)
    }

    /// Writes a tree bottom-up, and returns the id of its root page.
    fn tree(&mut self, pairs: Pairs, flags: u32) -> Result<u64, E> {
        let mut level = Vec::new();
        let mut gathered = PageBuilder::default();
        for (key, value) in pairs {
            if gathered.is_full(&key, &value) {
                level.push(self.put(LEAF, std::mem::take(&mut gathered))?);
            }
            gathered.put(flags, &key, &value, 0);
        }
        level.push(self.put(LEAF, gathered)?);
        while level.len() > 1 {
            let mut above = Vec::new();
            let mut gathered = PageBuilder::default();
            for (remaining, (key, child)) in (1..=level.len()).rev().zip(level) {
                // A branch has at least two children, however long their keys are: otherwise the
                // levels would not shrink, and bbolt could not rebalance the branch.
                if gathered.is_full(&key, &[]) && gathered.count >= 2 && remaining >= 2 {
                    above.push(self.put(BRANCH, std::mem::take(&mut gathered))?);
                }
                gathered.put(0, &key, &[], child);
            }
            above.push(self.put(BRANCH, gathered)?);
            level = above;
        }
        Ok(level[0].1)
    }

    /// Writes a page, and returns its first key and its id.
    fn put(&mut self, kind: u16, gathered: PageBuilder) -> Result<(Bytes, u64), E> {
        let id = self.next;
        let page = page(id, kind, gathered.count, &gathered.contents(kind));
        self.next += (page.len() / PAGE_BYTES) as u64;
        (self.sink)(&page)?;
        Ok((gathered.first, id))
    }
}
