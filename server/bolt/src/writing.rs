//! Writes a whole file sequentially. The meta pages at its start refer to the root, which is
//! written last, so the trees are laid out twice: the first pass only counts pages.

use std::convert::Infallible;

use bytes::Bytes;

use crate::{
    BRANCH, ELEMENT_BYTES, FIRST_PAGES, FREELIST, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META,
    PAGE_BYTES, VERSION, checksum,
};

/// The unit in which a file is written: few enough bytes to stay in the CPU's cache.
const PIECE_BYTES: usize = 256 << 10;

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
        let mut layout =
            Pages { next: FIRST_PAGES, sink: |_, _, _: &PageBuilder| Ok::<_, Infallible>(()) };
        let Ok(root) = layout.buckets(&buckets);
        File { buckets, root, pages: layout.next }
    }

    /// The length of the file, in bytes.
    pub fn len_bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// Writes the file by passing it to `sink` in pieces. The length of each but the last is a
    /// multiple of 256 KiB.
    ///
    /// # Errors
    ///
    /// Returns the first error of `sink`.
    pub fn write<E>(&self, mut sink: impl FnMut(Bytes) -> Result<(), E>) -> Result<(), E> {
        let mut piece = [self.meta(0), self.meta(1), page(2, FREELIST, 0, &[])].concat();
        let append = |id, kind, gathered: &PageBuilder| {
            gathered.encode(id, kind, &mut piece);
            let length = piece.len() - piece.len() % PIECE_BYTES;
            if length == 0 {
                return Ok(());
            }
            let mut next = Vec::with_capacity(PIECE_BYTES + PIECE_BYTES / 4);
            next.extend_from_slice(&piece[length..]);
            piece.truncate(length);
            sink(std::mem::replace(&mut piece, next).into())
        };
        let mut pages = Pages { next: FIRST_PAGES, sink: append };
        let root = pages.buckets(&self.buckets)?;
        assert!(
            (root, pages.next) == (self.root, self.pages),
            "both passes lay out the same pages"
        );
        sink(piece.into())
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
    let mut page = Vec::with_capacity(length);
    begin_page(id, kind, count, length, &mut page);
    page.extend_from_slice(contents);
    page.resize(length, 0);
    page
}

/// Encodes the header of a page that takes `length` bytes with its overflow pages.
fn begin_page(id: u64, kind: u16, count: usize, length: usize, page: &mut Vec<u8>) {
    let overflow = (length / PAGE_BYTES - 1) as u32;
    page.extend(id.to_le_bytes());
    page.extend(kind.to_le_bytes());
    page.extend((count as u16).to_le_bytes());
    page.extend(overflow.to_le_bytes());
}

/// Assigns consecutive ids to pages, and passes them to a sink in that order.
struct Pages<S> {
    next: u64,
    sink: S,
}

/// An element of a leaf page, or of a branch page, where only `key` and `child` count.
#[derive(Default)]
struct Element {
    flags: u32,
    key: Bytes,
    value: Bytes,
    child: u64,
}

impl Element {
    fn bytes(&self) -> usize {
        ELEMENT_BYTES + self.key.len() + self.value.len()
    }
}

/// The elements that have been collected for one branch or leaf page.
#[derive(Default)]
struct PageBuilder {
    elements: Vec<Element>,
    element_bytes: usize,
}

impl PageBuilder {
    /// The length of the page with its overflow pages, in bytes.
    fn length(&self) -> usize {
        (HEADER_BYTES + self.element_bytes).next_multiple_of(PAGE_BYTES)
    }

    /// Whether `next` belongs on a new page. A few large elements share their overflow pages, as in
    /// bbolt, unless they leave little padding.
    fn is_full(&self, next: &Element) -> bool {
        let padding = self.length() - HEADER_BYTES - self.element_bytes;
        next.bytes() > padding && (self.elements.len() >= 4 || padding <= self.length() / 16)
    }

    fn put(&mut self, element: Element) {
        self.element_bytes += element.bytes();
        self.elements.push(element);
    }

    fn encode(&self, id: u64, kind: u16, page: &mut Vec<u8>) {
        let start = page.len();
        begin_page(id, kind, self.elements.len(), self.length(), page);
        let mut key_offset = start + HEADER_BYTES + self.elements.len() * ELEMENT_BYTES;
        for Element { flags, key, value, child } in &self.elements {
            // The position of the key counts from the element's own header.
            let position = (key_offset - page.len()) as u32;
            let header = if kind == BRANCH {
                [position, key.len() as u32, *child as u32, (child >> 32) as u32]
            } else {
                [*flags, position, key.len() as u32, value.len() as u32]
            };
            page.extend_from_slice(header.map(u32::to_le_bytes).as_flattened());
            key_offset += key.len() + value.len();
        }
        for Element { key, value, .. } in &self.elements {
            page.extend_from_slice(key);
            page.extend_from_slice(value);
        }
        page.resize(start + self.length(), 0);
    }
}

impl<E, S: FnMut(u64, u16, &PageBuilder) -> Result<(), E>> Pages<S> {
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
            let element = Element { flags, key, value, child: 0 };
            if gathered.is_full(&element) {
                level.push(self.put(LEAF, std::mem::take(&mut gathered))?);
            }
            gathered.put(element);
        }
        level.push(self.put(LEAF, gathered)?);
        while level.len() > 1 {
            let mut above = Vec::new();
            let mut gathered = PageBuilder::default();
            for (remaining, (key, child)) in (1..=level.len()).rev().zip(level) {
                let element = Element { key, child, ..Element::default() };
                // A branch has at least two children, however long their keys are: otherwise the
                // levels would not shrink, and bbolt could not rebalance the branch.
                if gathered.is_full(&element) && gathered.elements.len() >= 2 && remaining >= 2 {
                    above.push(self.put(BRANCH, std::mem::take(&mut gathered))?);
                }
                gathered.put(element);
            }
            above.push(self.put(BRANCH, gathered)?);
            level = above;
        }
        Ok(level[0].1)
    }

    /// Writes a page, and returns its first key and its id.
    fn put(&mut self, kind: u16, gathered: PageBuilder) -> Result<(Bytes, u64), E> {
        let id = self.next;
        self.next += (gathered.length() / PAGE_BYTES) as u64;
        (self.sink)(id, kind, &gathered)?;
        Ok((gathered.elements.into_iter().next().unwrap_or_default().key, id))
    }
}
