//! The building blocks of this crate's encodings: variable-length numbers, byte strings, and a
//! reader that does not trust its input.

use bytes::Bytes;
use thiserror::Error;

/// An error from decoding a command or a checkpoint item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The input ends in the middle of an element; the string names that element.
    #[error("unexpected end of input while reading {0}")]
    Truncated(&'static str),
    /// This many bytes are left after the end of the encoded value.
    #[error("{0} trailing bytes")]
    TrailingBytes(usize),
    /// A varint is longer than ten bytes, or its value is too large for its field.
    #[error("a number does not fit in 64 bits")]
    NumberTooLarge,
    /// The format has a version that this program cannot read.
    #[error("format version {0} is not known to this version of Tenure")]
    UnknownVersion(u8),
    /// A tag or a set of flags has an undefined value. The fields are its name and the value.
    #[error("invalid {0}: {1}")]
    UnknownTag(&'static str, u8),
    /// Transactions are nested more deeply than [`MAX_TXN_DEPTH`](crate::MAX_TXN_DEPTH).
    #[error("transactions are nested too deeply")]
    TooDeep,
    /// A name is not UTF-8.
    #[error("a name is not UTF-8")]
    NotText,
}

/// Appends an unsigned varint: seven bits per byte, lowest first; the top bit says that more bytes
/// follow.
pub(crate) fn put_varint(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends a signed varint in zigzag encoding, in which numbers near zero are short: 0, -1, 1, -2
/// become 0, 1, 2, 3.
pub(crate) fn put_signed(value: i64, out: &mut Vec<u8>) {
    put_varint(((value << 1) ^ (value >> 63)) as u64, out);
}

pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// A decoder that reads elements from the front of a byte slice.
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    /// The buffer that contains `rest`, if decoded byte strings may share its memory.
    source: Option<&'a Bytes>,
}

impl<'a> Reader<'a> {
    /// Creates a reader whose decoded byte strings share the memory of `source`.
    pub(crate) fn sharing(source: &'a Bytes) -> Self {
        Self { rest: source, source: Some(source) }
    }

    /// Creates a reader whose decoded byte strings are copies.
    pub(crate) fn copying(rest: &'a [u8]) -> Self {
        Self { rest, source: None }
    }

    pub(crate) fn remaining(&self) -> usize {
        self.rest.len()
    }

    pub(crate) fn byte(&mut self, what: &'static str) -> Result<u8, DecodeError> {
        let (&byte, rest) = self.rest.split_first().ok_or(DecodeError::Truncated(what))?;
        self.rest = rest;
        Ok(byte)
    }

    pub(crate) fn array<const N: usize>(
        &mut self,
        what: &'static str,
    ) -> Result<[u8; N], DecodeError> {
        let (array, rest) = self.rest.split_first_chunk().ok_or(DecodeError::Truncated(what))?;
        self.rest = rest;
        Ok(*array)
    }

    #[inline]
    pub(crate) fn varint(&mut self) -> Result<u64, DecodeError> {
        // Most numbers fit in one byte.
        let [byte @ ..0x80, rest @ ..] = self.rest else { return self.long_varint() };
        self.rest = rest;
        Ok(u64::from(*byte))
    }

    #[inline(never)]
    fn long_varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0_u64;
        for (at, &byte) in self.rest.iter().enumerate() {
            let bits = u64::from(byte & 0x7f);
            // The tenth byte may only contain the last bit of 64.
            if at > 9 || (at == 9 && bits > 1) {
                return Err(DecodeError::NumberTooLarge);
            }
            value |= bits << (7 * at);
            if byte < 0x80 {
                self.rest = &self.rest[at + 1..];
                return Ok(value);
            }
        }
        Err(DecodeError::Truncated("number"))
    }

    #[inline]
    pub(crate) fn signed(&mut self) -> Result<i64, DecodeError> {
        let value = self.varint()?;
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    /// Reads a length-prefixed byte string, and borrows it from the input.
    pub(crate) fn slice(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = self.varint()?;
        let split =
            usize::try_from(length).ok().and_then(|length| self.rest.split_at_checked(length));
        let (slice, rest) = split.ok_or(DecodeError::Truncated("byte string"))?;
        self.rest = rest;
        Ok(slice)
    }

    /// Reads a length-prefixed byte string. A length beyond the end of the input fails without
    /// allocating.
    #[inline]
    pub(crate) fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let slice = self.slice()?;
        Ok(self
            .source
            .map_or_else(|| Bytes::copy_from_slice(slice), |source| source.slice_ref(slice)))
    }

    /// Reads a length-prefixed UTF-8 string.
    pub(crate) fn text(&mut self) -> Result<String, DecodeError> {
        std::str::from_utf8(self.slice()?).map(str::to_owned).map_err(|_| DecodeError::NotText)
    }

    pub(crate) fn finish(self) -> Result<(), DecodeError> {
        match self.rest.len() {
            0 => Ok(()),
            left => Err(DecodeError::TrailingBytes(left)),
        }
    }
}

/// Packs booleans into a byte, the first in the lowest bit.
pub(crate) fn flags<const N: usize>(set: [bool; N]) -> u8 {
    const { assert!(N <= 8) };
    set.iter().rev().fold(0, |bits, &flag| bits << 1 | u8::from(flag))
}

/// Reads `N` booleans from one byte, the first from the lowest bit. Fails if any other bit is set.
pub(crate) fn take_flags<const N: usize>(
    reader: &mut Reader<'_>,
) -> Result<[bool; N], DecodeError> {
    let bits = reader.byte("flags")?;
    if N < 8 && bits >> N != 0 {
        return Err(DecodeError::UnknownTag("set of flags", bits));
    }
    Ok(std::array::from_fn(|at| bits >> at & 1 == 1))
}

/// Appends the length of `list`, then each element as `put` encodes it.
pub(crate) fn put_list<T>(list: &[T], out: &mut Vec<u8>, put: impl Fn(&T, &mut Vec<u8>)) {
    put_varint(list.len() as u64, out);
    for element in list {
        put(element, out);
    }
}

/// Reads a count and that many elements. The count is untrusted, so no memory is reserved in
/// advance; each element takes at least one byte of input.
pub(crate) fn take_list<T>(
    reader: &mut Reader<'_>,
    mut take: impl FnMut(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count = reader.varint()?;
    if count > reader.remaining() as u64 {
        return Err(DecodeError::Truncated("list"));
    }
    // Most lists have one item, and a vector's first growth would make room for four.
    let mut list = Vec::with_capacity(usize::from(count > 0));
    for _ in 0..count {
        list.push(take(reader)?);
    }
    Ok(list)
}
