//! The primitives of Jute, ZooKeeper's serialization format. The methods of the reader return
//! `None` for malformed input.

use bytes::{Buf, BufMut, Bytes};
use tenure_store::znodes::{AclEntry, Stat};

/// An unvalidated ACL entry: its permissions, scheme and id.
pub(crate) type RawAclEntry = (i32, Bytes, Bytes);

/// A reader that consumes a buffer from the front. The byte strings that it returns share the
/// buffer's memory.
pub(crate) struct Reader(pub(crate) Bytes);

impl Reader {
    pub(crate) fn int(&mut self) -> Option<i32> {
        self.0.try_get_i32().ok()
    }

    pub(crate) fn long(&mut self) -> Option<i64> {
        self.0.try_get_i64().ok()
    }

    pub(crate) fn boolean(&mut self) -> Option<bool> {
        self.0.try_get_u8().ok().map(|byte| byte != 0)
    }

    /// Reads a buffer that may be null. Returns `Some(None)` for null.
    #[expect(clippy::option_option, reason = "malformed, or null")]
    pub(crate) fn nullable(&mut self) -> Option<Option<Bytes>> {
        let Some(length) = self.length()? else { return Some(None) };
        Some(Some(self.0.split_to(length)))
    }

    /// Reads a buffer or a string. Null is returned as empty.
    pub(crate) fn bytes(&mut self) -> Option<Bytes> {
        self.nullable().map(Option::unwrap_or_default)
    }

    /// Reads a list, where null counts as empty. No memory is preallocated, because the element
    /// count is untrusted.
    pub(crate) fn list<T>(
        &mut self,
        mut element: impl FnMut(&mut Reader) -> Option<T>,
    ) -> Option<Vec<T>> {
        (0..self.length()?.unwrap_or(0)).map(|_| element(self)).collect()
    }

    #[expect(clippy::option_option, reason = "malformed, or null")]
    fn length(&mut self) -> Option<Option<usize>> {
        match self.int()? {
            -1 => Some(None),
            length => {
                usize::try_from(length).ok().filter(|&length| length <= self.0.len()).map(Some)
            }
        }
    }

    pub(crate) fn acl(&mut self) -> Option<Vec<RawAclEntry>> {
        self.list(|reader| Some((reader.int()?, reader.bytes()?, reader.bytes()?)))
    }

    pub(crate) fn stat(&mut self) -> Option<Stat> {
        Some(Stat {
            czxid: self.long()?,
            mzxid: self.long()?,
            ctime: self.long()?,
            mtime: self.long()?,
            version: self.int()?,
            cversion: self.int()?,
            aversion: self.int()?,
            ephemeral_owner: self.long()?,
            data_length: self.int()?,
            num_children: self.int()?,
            pzxid: self.long()?,
        })
    }
}

pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_i32(bytes.len() as i32);
    out.extend_from_slice(bytes);
}

pub(crate) fn put_nullable(bytes: Option<&[u8]>, out: &mut Vec<u8>) {
    match bytes {
        Some(bytes) => put_bytes(bytes, out),
        None => out.put_i32(-1),
    }
}

/// Writes a 32-bit prefix, such as a length or count, followed by the output of `put`. `put`
/// returns the value of the prefix.
fn put_before(out: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>) -> usize) {
    let at = out.len();
    out.put_i32(0);
    let number = put(out) as i32;
    out[at..at + 4].copy_from_slice(&number.to_be_bytes());
}

pub(crate) fn put_frame(out: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) {
    put_before(out, |out| {
        let start = out.len();
        put(out);
        out.len() - start
    });
}

pub(crate) fn put_list<T>(
    list: impl Iterator<Item = T>,
    out: &mut Vec<u8>,
    put: impl Fn(T, &mut Vec<u8>),
) {
    put_before(out, |out| list.map(|element| put(element, out)).count());
}

pub(crate) fn put_acl_entry(entry: AclEntry<'_>, out: &mut Vec<u8>) {
    out.put_i32(entry.perms);
    put_bytes(entry.scheme.name().as_bytes(), out);
    put_bytes(entry.id, out);
}

pub(crate) fn put_stat(stat: &Stat, out: &mut Vec<u8>) {
    for long in [stat.czxid, stat.mzxid, stat.ctime, stat.mtime] {
        out.put_i64(long);
    }
    for int in [stat.version, stat.cversion, stat.aversion] {
        out.put_i32(int);
    }
    out.put_i64(stat.ephemeral_owner);
    out.put_i32(stat.data_length);
    out.put_i32(stat.num_children);
    out.put_i64(stat.pzxid);
}
