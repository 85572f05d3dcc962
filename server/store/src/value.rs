//! A value, in memory or in a file.
//!
//! A record has a large value only by reference. Its address is its revision, which is the same on
//! all members and does not change when the value moves to another file. The store does no I/O: the
//! caller implements [`ValueFiles`].

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::Revision;

/// Values of at least this size are large: they go to files.
pub const LARGE_VALUE_BYTES: usize = 512;
/// Values of at least this size go to files too once the state is large, unless they have a lease.
/// A shorter one would hardly free memory.
pub const MOVABLE_VALUE_BYTES: usize = 128;

/// Whether a value may go to a file. Then it does not count toward the
/// [index](crate::Store::index_bytes), which is the same on all members, whichever values each of
/// them keeps in memory.
pub fn is_movable(len: usize, has_lease: bool) -> bool {
    len >= if has_lease { LARGE_VALUE_BYTES } else { MOVABLE_VALUE_BYTES }
}

/// Identifies a value, and verifies it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ValueRef {
    /// The revision of its put.
    pub revision: Revision,
    /// Its length in bytes.
    pub len: u32,
    /// Its CRC32C.
    pub crc: u32,
}

impl ValueRef {
    /// The reference to a value that was put at `revision`.
    pub fn of(revision: Revision, value: &[u8]) -> ValueRef {
        let len =
            u32::try_from(value.len()).expect("no message is long enough for a value of 4 GiB");
        ValueRef { revision, len, crc: crc32c::crc32c(value) }
    }

    /// Whether these bytes are the value.
    pub fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() == self.len as usize && crc32c::crc32c(bytes) == self.crc
    }
}

/// The files with a store's values.
pub trait ValueFiles: Debug + Send + Sync {
    /// The file that has, or should have, the value of a revision. It does no I/O.
    fn locate(&self, revision: Revision) -> Option<Arc<dyn ValueFile>>;
    /// The length of each open file in bytes, by its [id](ValueFile::id).
    fn sizes(&self) -> BTreeMap<u64, u64>;
}

/// An immutable file with values. It stays readable as long as it is referenced.
pub trait ValueFile: Debug + Send + Sync {
    /// Its number, for errors.
    fn id(&self) -> u64;
    /// Reads a value; the caller verifies it.
    fn read(&self, value: ValueRef) -> io::Result<Bytes>;
    /// Reads a value if that does not wait for the disk.
    fn try_read(&self, value: ValueRef) -> Option<Bytes>;
}

/// Why this member cannot read a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ValueError {
    /// The value.
    pub value: ValueRef,
    /// The [id](ValueFile::id) of its file, if there is one.
    pub file: Option<u64>,
    /// `InvalidData` for a wrong checksum.
    pub kind: io::ErrorKind,
    /// The system's error number, if the disk has failed.
    pub errno: Option<i32>,
}

impl fmt::Display for ValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.errno, self.kind) {
            (Some(errno), _) => write!(f, "{}", io::Error::from_raw_os_error(errno)),
            (None, io::ErrorKind::InvalidData) => write!(f, "checksum mismatch"),
            (None, io::ErrorKind::NotFound) => write!(f, "the value is missing"),
            (None, kind) => write!(f, "{kind}"),
        }
    }
}

/// A value that is not in memory.
#[derive(Clone, Debug)]
pub struct StoredValue {
    /// Which one.
    pub reference: ValueRef,
    /// None if this member has lost it.
    pub file: Option<Arc<dyn ValueFile>>,
}

impl StoredValue {
    /// Reads and verifies it. This may wait for the disk.
    pub fn read(&self) -> Result<Bytes, ValueError> {
        let file = self.file.as_ref().ok_or(io::ErrorKind::NotFound.into());
        let verify = |bytes: Bytes| {
            if self.reference.matches(&bytes) {
                Ok(bytes)
            } else {
                Err(io::ErrorKind::InvalidData.into())
            }
        };
        file.and_then(|file| file.read(self.reference)).and_then(verify).map_err(|error| {
            ValueError {
                value: self.reference,
                file: self.file.as_ref().map(|file| file.id()),
                kind: error.kind(),
                errno: error.raw_os_error(),
            }
        })
    }

    /// Reads and verifies it, if that succeeds without waiting.
    pub fn try_read(&self) -> Option<Bytes> {
        self.file.as_ref()?.try_read(self.reference).filter(|bytes| self.reference.matches(bytes))
    }
}

impl PartialEq for StoredValue {
    fn eq(&self, other: &Self) -> bool {
        self.reference == other.reference
    }
}

impl Eq for StoredValue {}

/// The value in a response. A front end loads it before it sends it: see
/// [`HasValues`](crate::HasValues).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    /// In memory.
    Loaded(Bytes),
    /// In a file.
    Stored(StoredValue),
}

impl Value {
    /// Its length in bytes.
    pub fn len(&self) -> usize {
        self.view().len()
    }

    /// Whether that is 0.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Its bytes. This may wait for the disk.
    pub fn read(&self) -> Result<Bytes, ValueError> {
        match self {
            Value::Loaded(bytes) => Ok(bytes.clone()),
            Value::Stored(stored) => stored.read(),
        }
    }

    /// The bytes of a value that was loaded. Panics if it was not.
    pub fn into_bytes(self) -> Bytes {
        let Value::Loaded(bytes) = self else { panic!("a value is loaded before it is used") };
        bytes
    }

    /// The same value, borrowed.
    pub fn view(&self) -> ValueView<'_> {
        match self {
            Value::Loaded(bytes) => ValueView::Loaded(bytes),
            Value::Stored(stored) => stored.reference.into(),
        }
    }
}

impl Default for Value {
    fn default() -> Value {
        Value::Loaded(Bytes::new())
    }
}

impl<T: Into<Bytes>> From<T> for Value {
    fn from(bytes: T) -> Value {
        Value::Loaded(bytes.into())
    }
}

/// A borrowed view of a record's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueView<'a> {
    /// Its bytes.
    Loaded(&'a [u8]),
    /// It is elsewhere.
    Stored {
        /// Its length in bytes.
        len: u32,
        /// Its CRC32C.
        crc: u32,
    },
}

impl<'a> ValueView<'a> {
    /// Its length in bytes.
    pub fn len(self) -> usize {
        match self {
            ValueView::Loaded(bytes) => bytes.len(),
            ValueView::Stored { len, .. } => len as usize,
        }
    }

    /// Whether that is 0.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Its bytes, if they are in memory.
    pub fn bytes(self) -> Option<&'a [u8]> {
        if let ValueView::Loaded(bytes) = self { Some(bytes) } else { None }
    }

    /// Its reference, if it was put at `revision`.
    pub fn reference(self, revision: Revision) -> ValueRef {
        match self {
            ValueView::Loaded(bytes) => ValueRef::of(revision, bytes),
            ValueView::Stored { len, crc } => ValueRef { revision, len, crc },
        }
    }
}

impl From<ValueRef> for ValueView<'_> {
    fn from(ValueRef { len, crc, .. }: ValueRef) -> Self {
        ValueView::Stored { len, crc }
    }
}

/// A response that may have values in files.
pub trait HasValues {
    /// Calls `visit` for each value that is [stored](Value::Stored), and perhaps for others.
    /// Deferred reads are left out.
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value));

    /// Replaces each stored value by what `read` returns for it, until the first error.
    fn load_with<E>(
        &mut self,
        mut read: impl FnMut(&StoredValue) -> Result<Bytes, E>,
    ) -> Result<(), E>
    where
        Self: Sized,
    {
        let mut result = Ok(());
        self.for_each_value(&mut |value| {
            if let (Ok(()), Value::Stored(stored)) = (&result, &*value) {
                result = read(stored).map(|bytes| *value = Value::Loaded(bytes));
            }
        });
        result
    }
}

impl HasValues for Value {
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value)) {
        visit(self);
    }
}

impl<T: HasValues> HasValues for Option<T> {
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value)) {
        if let Some(it) = self {
            it.for_each_value(visit);
        }
    }
}

impl<T: HasValues> HasValues for Vec<T> {
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value)) {
        for it in self {
            it.for_each_value(visit);
        }
    }
}
