//! A value, in memory or in a file.
//!
//! A record holds a large value only by reference. The value is addressed by its revision, which is
//! the same on all members and does not change when the value moves to another file. The store does
//! no I/O: the caller implements [`ValueFiles`].

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::Revision;

/// The size in bytes from which a value is large. Large values are moved to files, even if the
/// state is small or their key has a lease.
pub const LARGE_VALUE_BYTES: usize = 512;
/// The size in bytes from which a value is moved out of memory to a file, provided that the state
/// is large and the value's key has no lease. Moving a shorter value would hardly free memory.
pub const MOVABLE_VALUE_BYTES: usize = 128;

/// The smallest size by which a read from a value file is priced.
pub(crate) const PAGE_BYTES: u64 = 4096;

/// Whether a value of `len` bytes may be moved from memory to a file. Such a value is never counted
/// in the [index size](crate::Store::index_bytes), the estimate of the data that must be in memory.
/// So that estimate is the same on all members, whichever values each member keeps in memory.
pub fn is_movable(len: usize, has_lease: bool) -> bool {
    len >= if has_lease { LARGE_VALUE_BYTES } else { MOVABLE_VALUE_BYTES }
}

/// A reference that identifies a value, with the length and the checksum to verify it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ValueRef {
    /// The revision of the put that wrote the value.
    pub revision: Revision,
    /// The value's length in bytes.
    pub len: u32,
    /// The value's CRC32C.
    pub crc: u32,
}

impl ValueRef {
    /// The size by which a read of the value from its file is priced: at least a page of 4 KiB.
    pub fn read_bytes(self) -> u64 {
        u64::from(self.len).max(PAGE_BYTES)
    }

    /// Computes the reference to a value that was put at `revision`.
    pub fn new(revision: Revision, value: &[u8]) -> ValueRef {
        let len =
            u32::try_from(value.len()).expect("no message is long enough for a value of 4 GiB");
        ValueRef { revision, len, crc: crc32c::crc32c(value) }
    }

    /// Whether `bytes` have the value's length and checksum.
    pub fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() == self.len as usize && crc32c::crc32c(bytes) == self.crc
    }
}

/// The set of files that hold a store's values.
pub trait ValueFiles: Debug + Send + Sync {
    /// Returns the file that has, or should have, the value of a revision. Does no I/O.
    fn locate(&self, revision: Revision) -> Option<Arc<dyn ValueFile>>;
    /// The length of each open file in bytes, by its [id](ValueFile::id).
    fn sizes(&self) -> BTreeMap<u64, u64>;
}

/// An immutable file with values. It stays readable as long as it is referenced.
pub trait ValueFile: Debug + Send + Sync {
    /// The file's number, for error reports.
    fn id(&self) -> u64;
    /// Reads a value; the caller verifies it.
    fn read(&self, value: ValueRef) -> io::Result<Bytes>;
    /// Reads a value if that is possible without waiting for the disk; the caller verifies it.
    fn try_read(&self, value: ValueRef) -> Option<Bytes>;
    /// Reads the value of `first` and some that follow it, in the order of their revisions. The
    /// caller verifies them, and reads those that are missing one by one.
    fn read_ahead(&self, _first: Revision) -> Vec<(Revision, Bytes)> {
        Vec::new()
    }
}

/// An error that prevents this member from reading a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ValueError {
    /// The reference to the unreadable value.
    pub value: ValueRef,
    /// The [id](ValueFile::id) of the value's file; `None` if no file has the value.
    pub file: Option<u64>,
    /// The kind of error: `InvalidData` for a wrong checksum, `NotFound` for a missing value.
    pub kind: io::ErrorKind,
    /// The operating system's error number, if a system call failed.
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

/// A handle to a value that is in a file, not in memory.
#[derive(Clone, Debug)]
pub struct StoredValue {
    /// The reference that identifies the value.
    pub reference: ValueRef,
    /// The file with the value; `None` if this member has lost the value.
    pub file: Option<Arc<dyn ValueFile>>,
}

impl StoredValue {
    /// Reads the value and verifies its checksum. This may wait for the disk.
    ///
    /// # Errors
    ///
    /// Fails if the value is missing or corrupt, or on an I/O error.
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

    /// Reads and verifies the value without waiting for the disk. Returns `None` if it would have
    /// to wait, or on any error.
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

/// The value of a key in a response, in memory or in a file. A front end must load it before
/// sending it: see [`HasValues`](crate::HasValues).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Value {
    /// A value in memory.
    Loaded(Bytes),
    /// A value in a file.
    Stored(StoredValue),
}

impl Value {
    /// The value's length in bytes.
    pub fn len(&self) -> usize {
        self.view().len()
    }

    /// Whether the value has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the value's bytes. This may wait for the disk.
    ///
    /// # Errors
    ///
    /// Fails as [`StoredValue::read`] does, if the value is in a file.
    pub fn read(&self) -> Result<Bytes, ValueError> {
        match self {
            Value::Loaded(bytes) => Ok(bytes.clone()),
            Value::Stored(stored) => stored.read(),
        }
    }

    /// Returns the bytes of a loaded value. Panics if the value is still in a file.
    pub fn into_bytes(self) -> Bytes {
        let Value::Loaded(bytes) = self else { panic!("a value is loaded before it is used") };
        bytes
    }

    /// Returns a borrowed view of the value.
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

/// A borrowed view of a key's value: its bytes, or only its length and checksum if it is stored out
/// of line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueView<'a> {
    /// The bytes of a value that is in memory.
    Loaded(&'a [u8]),
    /// A value that is stored apart from its key, usually in a file; the view has only its length
    /// and checksum.
    Stored {
        /// The value's length in bytes.
        len: u32,
        /// The value's CRC32C.
        crc: u32,
    },
}

impl<'a> ValueView<'a> {
    /// The value's length in bytes.
    pub fn len(self) -> usize {
        match self {
            ValueView::Loaded(bytes) => bytes.len(),
            ValueView::Stored { len, .. } => len as usize,
        }
    }

    /// Whether the value has no bytes.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The value's bytes; `None` if the value is stored elsewhere, usually in a file.
    pub fn bytes(self) -> Option<&'a [u8]> {
        if let ValueView::Loaded(bytes) = self { Some(bytes) } else { None }
    }

    /// Returns the reference to this value, given the `revision` of its put.
    pub fn reference(self, revision: Revision) -> ValueRef {
        match self {
            ValueView::Loaded(bytes) => ValueRef::new(revision, bytes),
            ValueView::Stored { len, crc } => ValueRef { revision, len, crc },
        }
    }
}

impl From<ValueRef> for ValueView<'_> {
    fn from(ValueRef { len, crc, .. }: ValueRef) -> Self {
        ValueView::Stored { len, crc }
    }
}

/// A response whose values may still be on disk, and must be loaded before it is sent.
pub trait HasValues {
    /// Calls `visit` for each value that is [in a file](Value::Stored), and perhaps for values in
    /// memory too. A transaction's deferred reads, which are not executed yet, are left out.
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value));

    /// Replaces each value that is in a file by the bytes that `read` returns for it. Stops at the
    /// first error of `read`, and returns that error.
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
