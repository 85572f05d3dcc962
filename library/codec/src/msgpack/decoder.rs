//! The deserializer. Its input may come from the network, so every kind of nesting is limited.

use std::collections::BTreeSet;

use serde::de::value::{BorrowedStrDeserializer, Error, MapAccessDeserializer, SeqDeserializer};
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};

use super::token::{MAX_SOMES, Token};

type Name = &'static str;
type Result<T> = std::result::Result<T, Error>;

/// The deserializer, with the input that it has not consumed yet.
pub(super) struct Input<'de> {
    pub(super) rest: &'de [u8],
    /// The names of the fields whose values the type has ignored.
    pub(super) ignored: BTreeSet<&'de str>,
    /// The input from the most recent map key on.
    last_key: &'de [u8],
    depth: usize,
    max_depth: usize,
    /// The number of `Some`s that were entered since the last token was consumed.
    somes: u8,
}

impl<'de> Input<'de> {
    pub(super) fn new(rest: &'de [u8], max_depth: usize) -> Input<'de> {
        Input { rest, ignored: BTreeSet::new(), last_key: &[], depth: 0, max_depth, somes: 0 }
    }

    /// Consumes the next token if `select` returns something for it.
    fn take_if<T>(&mut self, select: impl FnOnce(Token<'de>) -> Option<T>) -> Option<T> {
        let mut rest = self.rest;
        let selected = select(Token::read(&mut rest)?)?;
        self.rest = rest;
        self.somes = 0;
        Some(selected)
    }

    /// Consumes the next token. Returns `None` instead for a nil that has a `Some` left to enter.
    fn take(&mut self) -> Result<Option<Token<'de>>> {
        let mut rest = self.rest;
        match Token::read(&mut rest) {
            None => Err(malformed()),
            Some(Token::Nil { somes }) if somes > self.somes => Ok(None),
            token => {
                self.rest = rest;
                self.somes = 0;
                Ok(token)
            }
        }
    }

    fn visit_some<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        if self.somes == MAX_SOMES {
            return Err(too_deep(MAX_SOMES.into()));
        }
        self.somes += 1;
        visitor.visit_some(self)
    }

    /// Passes the `count` keys and values of an array or a map to `visit`, which must consume all.
    fn visit_items<T>(
        &mut self,
        count: usize,
        visit: impl FnOnce(&mut Items<'_, 'de>) -> Result<T>,
    ) -> Result<T> {
        self.check_items(count)?;
        self.depth += 1;
        let mut items = Items { input: self, left: count };
        let result = visit(&mut items);
        if result.is_ok() && items.left > 0 {
            return Err(Error::custom("an array or a map is longer than its type"));
        }
        self.depth -= 1;
        result
    }

    /// Consumes a value. The depth limit applies here too, because the search for lost fields
    /// descends into ignored values.
    fn discard(&mut self) -> Result<()> {
        let count = self.take_if(Some).ok_or_else(malformed)?.children();
        if count > 0 {
            self.check_items(count)?;
            self.depth += 1;
            for _ in 0..count {
                self.discard()?;
            }
            self.depth -= 1;
        }
        Ok(())
    }

    fn check_items(&self, count: usize) -> Result<()> {
        if self.depth >= self.max_depth {
            return Err(too_deep(self.max_depth));
        }
        // A type may allocate for the announced length.
        if count > self.rest.len() {
            return Err(Error::custom("an array or a map is longer than the input"));
        }
        Ok(())
    }
}

fn malformed() -> Error {
    Error::custom("the MessagePack is malformed or truncated")
}

fn too_deep(limit: usize) -> Error {
    Error::custom(format_args!("the value is nested more than {limit} levels deep"))
}

/// Passes a token without children to a visitor. Serde's buffer has no 128-bit integers, so they
/// are used only when necessary.
fn visit_scalar<'de, V: Visitor<'de>>(token: &Token<'de>, visitor: V) -> Result<V::Value> {
    match *token {
        Token::Nil { .. } => visitor.visit_unit(),
        Token::Bool(value) => visitor.visit_bool(value),
        Token::Unsigned(number) => match u64::try_from(number) {
            Ok(number) => visitor.visit_u64(number),
            Err(_) => visitor.visit_u128(number),
        },
        Token::Negative(number) => match i64::try_from(number) {
            Ok(number) => visitor.visit_i64(number),
            Err(_) => visitor.visit_i128(number),
        },
        Token::F32(number) => visitor.visit_f32(number),
        Token::F64(number) => visitor.visit_f64(number),
        Token::Str(text) => visitor.visit_borrowed_str(text),
        Token::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
        Token::Array(_) | Token::Map(_) => unreachable!("the caller visits arrays and maps"),
    }
}

fn integer<T: TryFrom<u128> + TryFrom<i128>>(token: Token<'_>) -> Option<T> {
    match token {
        Token::Unsigned(number) => number.try_into().ok(),
        Token::Negative(number) => number.try_into().ok(),
        _ => None,
    }
}

/// Generates the `Deserializer` methods for integers. A handwritten visitor may accept only the
/// width that it has requested.
macro_rules! integers {
    ($($method:ident $visit:ident;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            match self.take_if(integer) {
                Some(number) => visitor.$visit(number),
                None => self.deserialize_any(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Input<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match &self.take()? {
            None => self.visit_some(visitor),
            Some(Token::Array(count)) => self.visit_items(*count, |items| visitor.visit_seq(items)),
            Some(map @ Token::Map(_)) => {
                self.visit_items(map.children(), |items| visitor.visit_map(items))
            }
            Some(token) => visit_scalar(token, visitor),
        }
    }

    integers! {
        deserialize_i8 visit_i8;
        deserialize_i16 visit_i16;
        deserialize_i32 visit_i32;
        deserialize_i64 visit_i64;
        deserialize_i128 visit_i128;
        deserialize_u8 visit_u8;
        deserialize_u16 visit_u16;
        deserialize_u32 visit_u32;
        deserialize_u64 visit_u64;
        deserialize_u128 visit_u128;
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let somes = self.somes;
        match self.take_if(|token| (token == Token::Nil { somes }).then_some(())) {
            Some(()) => visitor.visit_none(),
            None => self.visit_some(visitor),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: Name, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    /// Also accepts bytes, since some types write them and read a `Vec<u8>` or an array.
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.take_if(|token| if let Token::Bytes(bytes) = token { Some(bytes) } else { None })
        {
            Some(bytes) => SeqDeserializer::new(bytes.iter().copied()).deserialize_any(visitor),
            None => self.deserialize_any(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: Name,
        _: &'static [Name],
        visitor: V,
    ) -> Result<V::Value> {
        match self.take()? {
            Some(Token::Str(name)) => visitor.visit_enum(BorrowedStrDeserializer::new(name)),
            Some(Token::Map(1)) => {
                self.visit_items(2, |items| visitor.visit_enum(MapAccessDeserializer::new(items)))
            }
            _ => Err(Error::custom("expected a variant of an enum")),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if let Some(Token::Str(name)) = Token::read(&mut self.last_key) {
            self.ignored.insert(name);
        }
        self.last_key = &[];
        self.discard()?;
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        bool f32 f64 char str string bytes byte_buf unit unit_struct tuple_struct map struct
        identifier
    }
}

/// The elements of an array, or the keys and values of a map.
struct Items<'a, 'de> {
    input: &'a mut Input<'de>,
    left: usize,
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        seed.deserialize(&mut *self.input).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.input.last_key = self.input.rest;
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.left = self.left.saturating_sub(1);
        seed.deserialize(&mut *self.input)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left / 2)
    }
}
