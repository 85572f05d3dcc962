//! The deserializer that discovers the structure of a serde type. It follows one path into the
//! type, and evaluates one [`Question`] about the nested type at the end of that path.

use std::any::type_name;
use std::fmt::Display;
use std::mem::discriminant;

use serde::de::{
    self, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use super::samples::Samples;
use super::{DYNAMIC, MAX_DEPTH};

type Names = &'static [&'static str];

/// The result of one run of a type's `Deserialize`, returned as an error to end the run early.
#[derive(Debug, thiserror::Error)]
#[error("this deserializer only looks at the type")]
pub(super) enum Stop {
    /// The description of the nested type that the probe was sent to inspect. `rust_type` is `None`
    /// for types without children and for the fields of a variant, which have no Rust type of their
    /// own.
    Found {
        kind: &'static str,
        rust_type: Option<&'static str>,
        children: Vec<String>,
    },
    Missing(&'static str),
    /// The response to `Question::Identity`: a string that identifies a struct field, and is equal
    /// for all aliases of that field.
    Identity(String),
    /// The response to `Question::FieldType`.
    FieldType(&'static str),
    /// The inspected type has accepted the sample value that it was offered.
    Accepted,
    Failed,
}

impl de::Error for Stop {
    fn custom<T: Display>(_: T) -> Stop {
        Stop::Failed
    }

    fn missing_field(field: &'static str) -> Stop {
        Stop::Missing(field)
    }
}

/// A deserializer for one value, which inspects the type or supplies a sample instead of reading
/// input.
#[derive(Clone, Copy)]
pub(super) struct Probe<'a> {
    goal: Goal<'a>,
    samples: &'a Samples,
}

#[derive(Clone, Copy)]
enum Goal<'a> {
    /// Descend to a nested type, and evaluate the question there. The slice has the position of the
    /// child to enter at each remaining level.
    Reach(&'a [usize], Question<'a>),
    /// Produce a sample value. The number is the current nesting depth within the sample.
    Sample(usize),
}

/// A query about one nested type, which a `Probe` evaluates by running that type's `Deserialize`.
#[derive(Clone, Copy)]
pub(super) enum Question<'a> {
    /// The kind of the type, and its children.
    Kind,
    /// Asks which field a struct first reports as missing, when it is given sample values for only
    /// the fields at these positions.
    Missing(&'a [usize]),
    /// Asks which struct field the name at this position in serde's list of field names refers to.
    /// Two names with the same result are aliases.
    Identity(usize),
    /// Asks for the Rust type as which the struct field at this position is read.
    FieldType(usize),
    /// Whether a string type accepts this text.
    Text(&'static str),
    /// Asks whether an integer type accepts the value 99. This tells ordinary numbers (counters,
    /// percentages, timestamps) from enums written as numbers, which rarely have a variant 99.
    Integer,
}

impl<'a> Probe<'a> {
    /// Creates the probe for the outermost value. `path` lists the position of the child to enter
    /// at each level.
    pub(super) fn new(
        path: &'a [usize],
        question: Question<'a>,
        samples: &'a Samples,
    ) -> Probe<'a> {
        Probe { goal: Goal::Reach(path, question), samples }
    }

    /// Deserializes an element or a field with this probe. If the probe leads to the inspected
    /// type, deserialization is aborted here even on success, so that validation by the enclosing
    /// containers cannot change the result.
    fn feed<'de, S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Stop> {
        let value = seed.deserialize(self)?;
        if matches!(self.goal, Goal::Reach(..)) { Err(Stop::Accepted) } else { Ok(value) }
    }

    /// Enters a container type. Returns the position of the child that leads to the inspected type,
    /// if any, and a function that creates the probe for each child. If the container is itself the
    /// inspected type, returns its description as `Stop::Found` instead.
    fn enter<T: ToString>(
        self,
        kind: &'static str,
        rust_type: Option<&'static str>,
        children: impl IntoIterator<Item = T>,
    ) -> Result<(Option<usize>, impl Fn(usize) -> Probe<'a>), Stop> {
        let (next, sample) = match self.goal {
            Goal::Reach([], _) => {
                let children = children.into_iter().map(|child| child.to_string()).collect();
                return Err(Stop::Found { kind, rust_type, children });
            }
            Goal::Reach([next, rest @ ..], question) => {
                (Some((*next, Goal::Reach(rest, question))), Goal::Sample(0))
            }
            Goal::Sample(MAX_DEPTH) => return Err(Stop::Failed),
            Goal::Sample(depth) => (None, Goal::Sample(depth + 1)),
        };
        let probe = move |at| match next {
            Some((next, goal)) if next == at => Probe { goal, ..self },
            _ => Probe { goal: sample, ..self },
        };
        Ok((next.map(|(next, _)| next), probe))
    }

    fn tuple<'de, V: Visitor<'de>>(
        self,
        rust_type: Option<&'static str>,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        let (_, probe) = self.enter("tuple", rust_type, 0..len)?;
        visitor.visit_seq(Elements((0..len).map(probe)))
    }

    fn fields<'de, V: Visitor<'de>>(
        self,
        rust_type: Option<&'static str>,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        let entries: Vec<_> = match self.goal {
            Goal::Reach([], Question::Identity(at)) => {
                return visitor.visit_map(FieldName(names[at]));
            }
            Goal::Reach([], Question::FieldType(at)) => {
                return visitor.visit_map(FieldType(names[at]));
            }
            Goal::Reach([], Question::Missing(offered)) => offered
                .iter()
                .map(|&at| (names[at], Probe { goal: Goal::Sample(0), ..self }))
                .collect(),
            Goal::Reach(..) | Goal::Sample(_) => {
                let (next, probe) = self.enter("struct", rust_type, names)?;
                next.map_or(0..names.len(), |at| at..at + 1)
                    .map(|at| (names[at], probe(at)))
                    .collect()
            }
        };
        visitor.visit_map(Fields { entries: entries.into_iter(), value: None })
    }
}

/// Generates the `Deserializer` methods for types that have no children.
macro_rules! leaves {
    ($($method:ident $kind:tt $visit:ident($($sample:expr)?);)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
            self.enter($kind, None, 0..0).and_then(|_| visitor.$visit($($sample)?))
        }
    )*};
}

/// Generates the `Deserializer` methods for integers.
macro_rules! integers {
    ($($method:ident $kind:tt $visit:ident;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
            if let Goal::Reach([], Question::Integer) = self.goal {
                return visitor.$visit(99);
            }
            self.enter($kind, None, 0..0).and_then(|_| visitor.$visit(1))
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Stop;

    integers! {
        deserialize_i8 "i8" visit_i8;
        deserialize_i16 "i16" visit_i16;
        deserialize_i32 "i32" visit_i32;
        deserialize_i64 "i64" visit_i64;
        deserialize_i128 "i128" visit_i128;
        deserialize_u8 "u8" visit_u8;
        deserialize_u16 "u16" visit_u16;
        deserialize_u32 "u32" visit_u32;
        deserialize_u64 "u64" visit_u64;
        deserialize_u128 "u128" visit_u128;
    }

    leaves! {
        deserialize_any DYNAMIC visit_unit();
        deserialize_ignored_any DYNAMIC visit_unit();
        deserialize_identifier "identifier" visit_u64(0);
        deserialize_unit "unit" visit_unit();
        deserialize_bool "bool" visit_bool(true);
        deserialize_f32 "f32" visit_f32(1.0);
        deserialize_f64 "f64" visit_f64(1.0);
        deserialize_char "char" visit_char('1');
        // The sample has the length of a UUID, which is a common key.
        deserialize_bytes "bytes" visit_bytes(&[1; 16]);
        deserialize_byte_buf "bytes" visit_bytes(&[1; 16]);
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        if let Goal::Reach([], Question::Text(text)) = self.goal {
            return visitor.visit_str(text);
        }
        self.enter("string", None, 0..0).and_then(|_| visitor.visit_str(self.samples.next_text()))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        self.deserialize_str(visitor)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        match self.enter("option", Some(type_name::<V::Value>()), [""])? {
            (Some(at), probe) => visitor.visit_some(probe(at)),
            (None, _) => visitor.visit_none(),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        let (next, probe) = self.enter("sequence", Some(type_name::<V::Value>()), [""])?;
        visitor.visit_seq(Elements(next.into_iter().map(probe)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        let (next, probe) = self.enter("map", Some(type_name::<V::Value>()), ["key", ""])?;
        visitor.visit_map(MapEntry { key: next.map(|_| probe(0)), value: probe(1) })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Stop> {
        self.tuple(Some(type_name::<V::Value>()), len, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        self.fields(Some(type_name::<V::Value>()), names, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        let (next, probe) = self.enter("enum", Some(type_name::<V::Value>()), names)?;
        let at = next.unwrap_or(0);
        visitor.visit_enum(Variant(names.get(at).ok_or(Stop::Failed)?, probe(at)))
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}

/// A `SeqAccess` that supplies one `Probe` as the deserializer for each element of a tuple or a
/// sequence.
struct Elements<I>(I);

impl<'de, 'a, I: Iterator<Item = Probe<'a>>> SeqAccess<'de> for Elements<I> {
    type Error = Stop;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Stop> {
        self.0.next().map(|element| element.feed(seed)).transpose()
    }
}

/// A `MapAccess` that supplies field names to a struct, each with a `Probe` as the deserializer for
/// its value. It may supply only some of the struct's fields.
struct Fields<'a> {
    entries: std::vec::IntoIter<(&'static str, Probe<'a>)>,
    /// The deserializer for the value of the field whose name was read last.
    value: Option<Probe<'a>>,
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Stop;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Stop> {
        let Some((name, value)) = self.entries.next() else { return Ok(None) };
        self.value = Some(value);
        seed.deserialize(name.into_deserializer()).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Stop> {
        self.value.take().ok_or(Stop::Failed)?.feed(seed)
    }
}

/// A map with at most one entry.
struct MapEntry<'a> {
    key: Option<Probe<'a>>,
    value: Probe<'a>,
}

impl<'de> MapAccess<'de> for MapEntry<'_> {
    type Error = Stop;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Stop> {
        self.key.take().map(|key| key.feed(seed)).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Stop> {
        self.value.feed(seed)
    }

    /// Deserializes only the key or only the value, whichever leads to the inspected type. Maps
    /// request both in this one call, so the value can be reached without a valid sample of the
    /// key.
    fn next_entry_seed<K: DeserializeSeed<'de>, V: DeserializeSeed<'de>>(
        &mut self,
        key: K,
        value: V,
    ) -> Result<Option<(K::Value, V::Value)>, Stop> {
        // The run ends in the half that is on the path.
        match self.value.goal {
            Goal::Reach(..) => self.next_value_seed(value).map(|_| None),
            Goal::Sample(_) => self.next_key_seed(key).map(|_| None),
        }
    }
}

/// A `MapAccess` that offers a struct one field name, and then aborts deserialization with a
/// `Stop::Identity` for the field that the name refers to.
struct FieldName(&'static str);

impl<'de> MapAccess<'de> for FieldName {
    type Error = Stop;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Stop> {
        let field = seed.deserialize(IntoDeserializer::<Stop>::into_deserializer(self.0))?;
        // Derived code parses a name into a small enum. Handwritten code may keep the string.
        let is_enum = size_of::<K::Value>() <= 2;
        Err(Stop::Identity(if is_enum {
            format!("{:?}", discriminant(&field))
        } else {
            self.0.to_owned()
        }))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, _: V) -> Result<V::Value, Stop> {
        Err(Stop::Failed)
    }
}

/// A `MapAccess` that offers a struct one field name, and then aborts deserialization with the Rust
/// type that the struct requests for its value.
struct FieldType(&'static str);

impl<'de> MapAccess<'de> for FieldType {
    type Error = Stop;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Stop> {
        seed.deserialize(self.0.into_deserializer()).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, _: V) -> Result<V::Value, Stop> {
        Err(Stop::FieldType(type_name::<V::Value>()))
    }
}

struct Variant<'a>(&'static str, Probe<'a>);

impl<'de, 'a> EnumAccess<'de> for Variant<'a> {
    type Error = Stop;
    type Variant = Probe<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Probe<'a>), Stop> {
        seed.deserialize(self.0.into_deserializer()).map(|variant| (variant, self.1))
    }
}

impl<'de> VariantAccess<'de> for Probe<'_> {
    type Error = Stop;

    fn unit_variant(self) -> Result<(), Stop> {
        self.enter("unit variant", None, 0..0).map(drop)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Stop> {
        self.feed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Stop> {
        self.tuple(None, len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: Names, visitor: V) -> Result<V::Value, Stop> {
        self.fields(None, names, visitor)
    }
}
