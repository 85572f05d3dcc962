//! The tokens of MessagePack, with three extension types for values of serde that it lacks.
//!
//! ```text
//! extension 0, 1 byte      nil inside this number of `Some`s, as in `Some(None)` or `Some(())`
//! extension 1, 16 bytes    an integer above `u64::MAX`, big endian
//! extension 2, 16 bytes    an integer below `i64::MIN`, big endian
//! ```

use std::io;

use bytes::Buf;
use rmp::{Marker, decode, encode};

const WRAPPED_NIL: i8 = 0;
const LARGE_UNSIGNED: i8 = 1;
const LARGE_NEGATIVE: i8 = 2;

/// The maximum number of `Some`s directly inside each other. They take no space in the input, but
/// serde's buffer allocates for each of them, and a recursive type could request them forever.
pub(super) const MAX_SOMES: u8 = 4;

/// A scalar, or the header of an array or a map.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Token<'a> {
    /// `None` or a unit, inside a number of `Some`s. Around any other value a `Some` is not
    /// written, since it cannot be mistaken for `None`.
    Nil {
        somes: u8,
    },
    Bool(bool),
    Unsigned(u128),
    Negative(i128),
    F32(f32),
    F64(f64),
    Str(&'a str),
    Bytes(&'a [u8]),
    Array(usize),
    Map(usize),
}

impl<'a> Token<'a> {
    pub(crate) fn integer(number: i128) -> Token<'a> {
        u128::try_from(number).map_or(Token::Negative(number), Token::Unsigned)
    }

    /// Consumes one token. Returns `None` if the input is malformed or truncated.
    pub(crate) fn read(input: &mut &'a [u8]) -> Option<Token<'a>> {
        Some(match Marker::from_u8(*input.first()?) {
            Marker::Null => decode::read_nil(input).map(|()| Token::Nil { somes: 0 }).ok()?,
            Marker::True | Marker::False => Token::Bool(decode::read_bool(input).ok()?),
            Marker::F32 => Token::F32(decode::read_f32(input).ok()?),
            Marker::F64 => Token::F64(decode::read_f64(input).ok()?),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                let length = decode::read_str_len(input).ok()? as usize;
                Token::Str(str::from_utf8(input.split_off(..length)?).ok()?)
            }
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => {
                let length = decode::read_bin_len(input).ok()? as usize;
                Token::Bytes(input.split_off(..length)?)
            }
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                Token::Array(decode::read_array_len(input).ok()? as usize)
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                Token::Map(decode::read_map_len(input).ok()? as usize)
            }
            Marker::FixExt1 | Marker::FixExt16 => {
                let extension = decode::read_ext_meta(input).ok()?;
                match (extension.typeid, extension.size) {
                    (WRAPPED_NIL, 1) => Token::Nil { somes: input.try_get_u8().ok()? },
                    (LARGE_UNSIGNED, 16) => Token::Unsigned(input.try_get_u128().ok()?),
                    (LARGE_NEGATIVE, 16) => Token::integer(input.try_get_i128().ok()?),
                    _ => return None,
                }
            }
            _ => Token::integer(decode::read_int(input).ok()?),
        })
    }

    /// Appends the token to `out`. Fails if a length does not fit into 32 bits.
    pub(crate) fn write(self, out: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Token::Nil { somes: 0 } => encode::write_nil(out)?,
            Token::Nil { somes } => write_extension(out, WRAPPED_NIL, &[somes])?,
            Token::Bool(value) => encode::write_bool(out, value)?,
            Token::Unsigned(number) => match u64::try_from(number) {
                Ok(number) => _ = encode::write_uint(out, number)?,
                Err(_) => write_extension(out, LARGE_UNSIGNED, &number.to_be_bytes())?,
            },
            Token::Negative(number) => match i64::try_from(number) {
                Ok(number) => _ = encode::write_sint(out, number)?,
                Err(_) => write_extension(out, LARGE_NEGATIVE, &number.to_be_bytes())?,
            },
            Token::F32(number) => encode::write_f32(out, number)?,
            Token::F64(number) => encode::write_f64(out, number)?,
            Token::Str(text) => {
                encode::write_str_len(out, checked_length(text.len())?)?;
                out.extend_from_slice(text.as_bytes());
            }
            Token::Bytes(bytes) => {
                encode::write_bin_len(out, checked_length(bytes.len())?)?;
                out.extend_from_slice(bytes);
            }
            Token::Array(length) => _ = encode::write_array_len(out, checked_length(length)?)?,
            Token::Map(length) => _ = encode::write_map_len(out, checked_length(length)?)?,
        }
        Ok(())
    }

    /// The number of values that belong to this token and follow it. A key counts as a value.
    pub(crate) fn children(self) -> usize {
        match self {
            Token::Array(length) => length,
            Token::Map(length) => length.saturating_mul(2),
            _ => 0,
        }
    }
}

fn write_extension(out: &mut Vec<u8>, kind: i8, data: &[u8]) -> io::Result<()> {
    encode::write_ext_meta(out, data.len() as u32, kind)?;
    out.extend_from_slice(data);
    Ok(())
}

fn checked_length(length: usize) -> io::Result<u32> {
    u32::try_from(length)
        .map_err(|_| io::Error::other(format!("the length {length} does not fit into 32 bits")))
}

/// Consumes one value from `input` without decoding it, and returns its bytes.
pub(crate) fn skip<'a>(input: &mut &'a [u8]) -> io::Result<&'a [u8]> {
    let start = *input;
    let mut left = 1_usize;
    while left > 0 {
        let token = Token::read(input).ok_or(io::ErrorKind::InvalidData)?;
        left = (left - 1).saturating_add(token.children());
    }
    Ok(&start[..start.len() - input.len()])
}
