//! The serializer. A struct is a map with the names of its fields. A variant is its name, or a map
//! from its name to its content. A newtype is its content.

use std::ops::Range;
use std::{io, mem};

use serde::de::value::Error;
use serde::ser::{self, Error as _, Serialize, Serializer};

use super::items::{Canonical, Items, is_hash_set};
use super::token::{MAX_SOMES, Token};

type Name = &'static str;
type Result<T = ()> = std::result::Result<T, Error>;

/// The placeholder for the value of a skipped field. It is never stored.
pub(crate) const SKIPPED: &str = "\0skipped";

/// The field that is being written, for error messages.
#[derive(Clone, Copy, Default)]
struct Site {
    /// The name of the closest enclosing struct or struct variant.
    owner: Name,
    field: Name,
}

/// The serializer, with its settings and its results.
#[derive(Default)]
pub(super) struct Output {
    pub(super) bytes: Vec<u8>,
    /// Whether a nil inside a `Some` has occurred.
    pub(super) has_wrapped_nil: bool,
    /// Whether skipped fields are written, as [`SKIPPED`].
    pub(super) marks_skipped: bool,
    /// The state for writing the canonical form, if that is wanted.
    pub(super) canonical: Option<Box<Canonical>>,
    pub(super) max_depth: usize,
    pub(super) position: Position,
}

/// The context of the next token.
#[derive(Default)]
pub(super) struct Position {
    depth: usize,
    site: Site,
    /// The number of `Some`s since the last token.
    somes: u8,
}

impl Output {
    pub(super) fn new(max_depth: usize) -> Output {
        Output { max_depth, bytes: Vec::with_capacity(128), ..Output::default() }
    }

    pub(super) fn encode(mut self, value: &impl Serialize) -> io::Result<Output> {
        value.serialize(&mut self).map_err(io::Error::other)?;
        Ok(self)
    }

    fn put(&mut self, token: Token<'_>) -> Result {
        self.position.somes = 0;
        token.write(&mut self.bytes).map_err(Error::custom)
    }

    fn too_deep(&self, limit: usize) -> Error {
        let message = format!("the value is nested more than {limit} levels deep");
        match self.position.site {
            Site { owner: "", .. } => Error::custom(message),
            Site { owner, field } => Error::custom(format!("at `{owner}.{field}`: {message}")),
        }
    }

    fn descend(&mut self) -> Result {
        self.position.depth += 1;
        if self.position.depth > self.max_depth {
            Err(self.too_deep(self.max_depth))
        } else {
            Ok(())
        }
    }

    fn begin_variant(&mut self, variant: Name) -> Result {
        self.descend()?;
        self.put(Token::Map(1))?;
        self.put(Token::Str(variant))
    }

    /// Begins an array or a map, which is the content of `variant` if that is given.
    fn begin(&mut self, variant: Option<Name>, header: Token<'static>) -> Result<Compound<'_>> {
        let outer_depth = self.position.depth;
        if let Some(variant) = variant {
            self.begin_variant(variant)?;
        }
        self.descend()?;
        let start = self.bytes.len();
        self.put(header)?;
        Ok(Compound {
            header: start..self.bytes.len(),
            is_map: matches!(header, Token::Map(_)),
            announced: header.children(),
            written: 0,
            items: if matches!(header, Token::Map(_)) { Items::Fields } else { Items::Ordered },
            name: variant.unwrap_or_default(),
            outer_depth,
            out: self,
        })
    }
}

/// Generates the `Serializer` methods for values that are a single token.
macro_rules! scalars {
    ($($method:ident($type:ty) $token:ident;)*) => {$(
        fn $method(self, value: $type) -> Result {
            self.put(Token::$token(value.into()))
        }
    )*};
}

impl<'a> Serializer for &'a mut Output {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Compound<'a>;
    type SerializeTuple = Compound<'a>;
    type SerializeTupleStruct = Compound<'a>;
    type SerializeTupleVariant = Compound<'a>;
    type SerializeMap = Compound<'a>;
    type SerializeStruct = Compound<'a>;
    type SerializeStructVariant = Compound<'a>;

    scalars! {
        serialize_bool(bool) Bool;
        serialize_i8(i8) integer;
        serialize_i16(i16) integer;
        serialize_i32(i32) integer;
        serialize_i64(i64) integer;
        serialize_i128(i128) integer;
        serialize_u8(u8) Unsigned;
        serialize_u16(u16) Unsigned;
        serialize_u32(u32) Unsigned;
        serialize_u64(u64) Unsigned;
        serialize_u128(u128) Unsigned;
        serialize_f32(f32) F32;
        serialize_f64(f64) F64;
        serialize_str(&str) Str;
        serialize_bytes(&[u8]) Bytes;
    }

    fn serialize_char(self, value: char) -> Result {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_unit(self) -> Result {
        let somes = self.position.somes;
        self.has_wrapped_nil |= somes > 0;
        self.put(Token::Nil { somes })
    }

    fn serialize_none(self) -> Result {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        if self.position.somes == MAX_SOMES {
            return Err(self.too_deep(MAX_SOMES.into()));
        }
        self.position.somes += 1;
        value.serialize(self)
    }

    fn serialize_unit_struct(self, _: Name) -> Result {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Result {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result {
        self.begin_variant(variant)?;
        value.serialize(&mut *self)?;
        self.position.depth -= 1;
        Ok(())
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Compound<'a>> {
        self.begin(None, Token::Array(length.unwrap_or(0)))
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result {
        let mut items = items.into_iter();
        let is_set = self.canonical.is_some() && is_hash_set::<I>();
        let mut sequence = self.begin(None, Token::Array(items.size_hint().0))?;
        if is_set {
            sequence.items = Items::Elements;
        }
        items.try_for_each(|item| sequence.item(&item))?;
        sequence.finish()
    }

    fn serialize_tuple(self, length: usize) -> Result<Compound<'a>> {
        self.begin(None, Token::Array(length))
    }

    fn serialize_tuple_struct(self, _: Name, length: usize) -> Result<Compound<'a>> {
        self.begin(None, Token::Array(length))
    }

    fn serialize_tuple_variant(
        self,
        _: Name,
        _: u32,
        variant: Name,
        length: usize,
    ) -> Result<Compound<'a>> {
        self.begin(Some(variant), Token::Array(length))
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Compound<'a>> {
        // A struct with a flattened field is written as a map of unknown length.
        let items = if length.is_some() { Items::Entries } else { Items::Fields };
        Ok(Compound { items, ..self.begin(None, Token::Map(length.unwrap_or(0)))? })
    }

    fn serialize_struct(self, name: Name, length: usize) -> Result<Compound<'a>> {
        Ok(Compound { name, ..self.begin(None, Token::Map(length))? })
    }

    fn serialize_struct_variant(
        self,
        _: Name,
        _: u32,
        variant: Name,
        length: usize,
    ) -> Result<Compound<'a>> {
        self.begin(Some(variant), Token::Map(length))
    }
}

/// An array or a map that is being written.
pub(super) struct Compound<'a> {
    out: &'a mut Output,
    /// The position of the header in the output.
    header: Range<usize>,
    is_map: bool,
    /// The number of keys and values according to the header.
    announced: usize,
    written: usize,
    items: Items,
    /// The name of the struct or the variant.
    name: Name,
    outer_depth: usize,
}

impl Compound<'_> {
    fn item<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        self.written += 1;
        value.serialize(&mut *self.out)
    }

    fn field<T: Serialize + ?Sized>(&mut self, field: Name, value: &T) -> Result {
        self.item(field)?;
        let site = Site { owner: self.name, field };
        let outer = mem::replace(&mut self.out.position.site, site);
        let result = self.item(value);
        self.out.position.site = outer;
        result
    }

    /// Corrects the header if the length was unknown, or was announced wrongly.
    fn finish(mut self) -> Result {
        self.out.position.depth = self.outer_depth;
        if let Some(canonical) = &mut self.out.canonical
            && self.items != Items::Ordered
        {
            let content = self.out.bytes.split_off(self.header.end);
            let owner = (self.name, self.announced);
            self.written = canonical
                .rewrite(owner, self.items, &content, &mut self.out.bytes)
                .map_err(Error::custom)?;
        }
        if self.written != self.announced {
            let token =
                if self.is_map { Token::Map(self.written / 2) } else { Token::Array(self.written) };
            let mut header = Vec::new();
            token.write(&mut header).map_err(Error::custom)?;
            self.out.bytes.splice(self.header, header);
        }
        Ok(())
    }
}

/// Implements serde's traits for compounds whose items have no names.
macro_rules! unnamed {
    ($($trait:ident $($method:ident)+;)*) => {$(
        impl ser::$trait for Compound<'_> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
                self.item(value)
            })+

            fn end(self) -> Result {
                self.finish()
            }
        }
    )*};
}

unnamed! {
    SerializeSeq serialize_element;
    SerializeTuple serialize_element;
    SerializeTupleStruct serialize_field;
    SerializeTupleVariant serialize_field;
    SerializeMap serialize_key serialize_value;
}

/// Implements serde's traits for compounds with named fields.
macro_rules! named {
    ($($trait:ident),*) => {$(
        impl ser::$trait for Compound<'_> {
            type Ok = ();
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Result {
                self.field(name, value)
            }

            fn skip_field(&mut self, name: Name) -> Result {
                if self.out.marks_skipped { self.field(name, SKIPPED) } else { Ok(()) }
            }

            fn end(self) -> Result {
                self.finish()
            }
        }
    )*};
}

named!(SerializeStruct, SerializeStructVariant);
