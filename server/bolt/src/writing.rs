//! Writes a whole file sequentially. The meta pages at its start refer to the root, which is
//! written last, so the trees are laid out twice: the first pass only counts pages.

use std::convert::Infallible;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::{
    BRANCH, ELEMENT_BYTES, FIRST_PAGES, FREELIST, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META,
    PAGE_BYTES, VERSION, checksum,
};

/// The unit in which a file is written: few enough bytes to stay in the CPU's cache.
const PIECE_BYTES: usize = 256 << 10;

/// The receiver of a bucket's pairs, in key order. It takes a key, the length of its value, and a
/// function that appends the value to a buffer, which it calls only if it needs the value.
pub type Put<'a> = dyn FnMut(&[u8], usize, &mut dyn FnMut(&mut Vec<u8>)) -> ControlFlow<()> + 'a;

/// A bucket that is to be written.
pub struct Bucket {
    /// The bucket's name.
    pub name: &'static str,
    fill: Box<Fill>,
}

type Fill = dyn Fn(&mut Put<'_>) -> ControlFlow<()> + Send;

impl Bucket {
    /// Creates a bucket whose pairs `fill` passes to its argument, until that breaks. It is called
    /// once to lay out the file and again to write it, with the same keys and lengths each time.
    pub fn filled_by(
        name: &'static str,
        fill: impl Fn(&mut Put<'_>) -> ControlFlow<()> + Send + 'static,
    ) -> Bucket {
        Bucket { name, fill: Box::new(fill) }
    }

    /// Creates a bucket whose pairs `pairs` returns in key order, at each call.
    pub fn new<I: IntoIterator<Item = (Bytes, Bytes)>>(
        name: &'static str,
        pairs: impl Fn() -> I + Send + 'static,
    ) -> Bucket {
        Bucket::filled_by(name, move |put| {
            pairs().into_iter().try_for_each(|(key, value)| {
                put(&key, value.len(), &mut |out| out.extend_from_slice(&value))
            })
        })
    }

    /// Returns copies of the bucket's pairs.
    pub fn to_pairs(&self) -> Vec<(Bytes, Bytes)> {
        let mut pairs = Vec::new();
        let _ = (self.fill)(&mut |key, _, append| {
            let mut value = Vec::new();
            append(&mut value);
            pairs.push((Bytes::copy_from_slice(key), value.into()));
            ControlFlow::Continue(())
        });
        pairs
    }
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
        let sink = |_, _, _: &PageBuilder| Ok::<_, Infallible>(());
        let mut layout = Pages { next: FIRST_PAGES, needs_values: false, sink };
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
        let mut pages = Pages { next: FIRST_PAGES, needs_values: true, sink: append };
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
    needs_values: bool,
    sink: S,
}

/// An element of a leaf page, or of a branch page, where only `key_bytes` and `child` count.
#[derive(Default)]
struct Element {
    flags: u32,
    key_bytes: usize,
    value_bytes: usize,
    child: u64,
}

impl Element {
    fn bytes(&self) -> usize {
        ELEMENT_BYTES + self.key_bytes + self.value_bytes
    }
}

/// The elements that have been collected for one branch or leaf page.
#[derive(Default)]
struct PageBuilder {
    elements: Vec<Element>,
    element_bytes: usize,
    /// The key of each element, followed by its value if values are needed.
    data: Vec<u8>,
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

    fn put(&mut self, element: Element, key: &[u8]) {
        self.element_bytes += element.bytes();
        self.elements.push(element);
        self.data.extend_from_slice(key);
    }

    fn encode(&self, id: u64, kind: u16, page: &mut Vec<u8>) {
        let start = page.len();
        begin_page(id, kind, self.elements.len(), self.length(), page);
        let mut key_offset = start + HEADER_BYTES + self.elements.len() * ELEMENT_BYTES;
        for &Element { flags, key_bytes, value_bytes, child } in &self.elements {
            // The position of the key counts from the element's own header.
            let position = (key_offset - page.len()) as u32;
            let header = if kind == BRANCH {
                [position, key_bytes as u32, child as u32, (child >> 32) as u32]
            } else {
                [flags, position, key_bytes as u32, value_bytes as u32]
            };
            page.extend_from_slice(header.map(u32::to_le_bytes).as_flattened());
            key_offset += key_bytes + value_bytes;
        }
        page.extend_from_slice(&self.data);
        assert_eq!(page.len(), key_offset, "each value has the length that was announced");
        page.resize(start + self.length(), 0);
    }
}

/// The first key and the id of each page on one level of a tree.
type Level = Vec<(Vec<u8>, u64)>;

impl<E, S: FnMut(u64, u16, &PageBuilder) -> Result<(), E>> Pages<S> {
    /// Writes all buckets, and then the tree of their names. Returns the id of that tree's root
    /// page.
    fn buckets(&mut self, buckets: &[Bucket]) -> Result<u64, E> {
        let mut roots = Vec::new();
        for bucket in buckets {
            let root = self.tree(bucket, 0)?;
            // A bucket's value is its root page and a sequence number, which is unused.
            let value = [root.to_le_bytes(), [0; 8]].concat();
            roots.push((Bytes::from_static(bucket.name.as_bytes()), Bytes::from(value)));
        }
        self.tree(&Bucket::new("", move || roots.clone()), IS_BUCKET)
    }

    /// Writes a tree bottom-up, and returns the id of its root page.
    fn tree(&mut self, bucket: &Bucket, flags: u32) -> Result<u64, E> {
        let mut level = self.leaves(bucket, flags)?;
        let mut gathered = PageBuilder::default();
        while level.len() > 1 {
            let mut above = Vec::new();
            for (remaining, (key, child)) in (1..=level.len()).rev().zip(level) {
                let element = Element { key_bytes: key.len(), child, ..Element::default() };
                // A branch has at least two children, however long their keys are: otherwise the
                // levels would not shrink, and bbolt could not rebalance the branch.
                if gathered.is_full(&element) && gathered.elements.len() >= 2 && remaining >= 2 {
                    self.put(BRANCH, &mut gathered, &mut above)?;
                }
                gathered.put(element, &key);
            }
            self.put(BRANCH, &mut gathered, &mut above)?;
            level = above;
        }
        Ok(level[0].1)
    }

    fn leaves(&mut self, bucket: &Bucket, flags: u32) -> Result<Level, E> {
        let mut level = Vec::new();
        let mut gathered = PageBuilder::default();
        let mut result = Ok(());
        let _ = (bucket.fill)(&mut |key, value_bytes, append| {
            let element = Element { flags, key_bytes: key.len(), value_bytes, child: 0 };
            if result.is_ok() && gathered.is_full(&element) {
                result = self.put(LEAF, &mut gathered, &mut level);
            }
            if result.is_err() {
                return ControlFlow::Break(());
            }
            gathered.put(element, key);
            if self.needs_values {
                append(&mut gathered.data);
            }
            ControlFlow::Continue(())
        });
        result?;
        self.put(LEAF, &mut gathered, &mut level)?;
        Ok(level)
    }

    /// Writes a page, adds it to `level`, and empties `gathered` for the next one.
    fn put(&mut self, kind: u16, gathered: &mut PageBuilder, level: &mut Level) -> Result<(), E> {
        let id = self.next;
        self.next += (gathered.length() / PAGE_BYTES) as u64;
        (self.sink)(id, kind, gathered)?;
        let key_bytes = gathered.elements.first().map_or(0, |first| first.key_bytes);
        level.push((gathered.data[..key_bytes].to_vec(), id));
        gathered.elements.clear();
        gathered.data.clear();
        gathered.element_bytes = 0;
        Ok(())
    }
}
