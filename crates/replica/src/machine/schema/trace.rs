//! Finds the [`Shape`] of a type by running its `Deserialize` against a deserializer that asks instead of answering.
//!
//! Each run follows one path into the type and stops at its end, so few values have to be made up: the keys of maps and the leading elements
//! of tuples. (`serde-reflection` needs a valid sample of every type with a check, such as a URL.) What cannot be reached stays unknown, as
//! do untagged and flattened types.

use std::any::type_name;
use std::fmt::Display;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, VariantAccess,
    Visitor,
};

use super::{MAX_DEPTH, Shape};

/// Beyond about this many bytes of schema, types stay unknown. It must fit into the header of a checkpoint.
const MAX_BYTES: usize = 48 << 10;

type Names = &'static [&'static str];

/// The shape of `T`.
pub(crate) fn shape_of<T: DeserializeOwned>() -> Shape {
    let run: &dyn Fn(Probe<'_>) -> Option<Stop> = &|probe| T::deserialize(probe).err();
    Tracer { run, path: Vec::new(), types: Vec::new(), bytes_left: MAX_BYTES }.shape()
}

struct Tracer<'a> {
    run: &'a dyn Fn(Probe<'_>) -> Option<Stop>,
    /// The position of each step among its siblings.
    path: Vec<usize>,
    /// The types along the path.
    types: Vec<Option<&'static str>>,
    bytes_left: usize,
}

impl Tracer<'_> {
    fn shape(&mut self) -> Shape {
        let Some(Stop::Found { kind, rust_type, children }) = (self.run)(Probe::Reach(&self.path, None))
        else {
            return Shape::default();
        };
        if let Some(above) = self.types.iter().rev().position(|other| other.is_some() && *other == rust_type)
        {
            return Shape { kind: format!("^{}", above + 1), ..Shape::default() };
        }
        let bytes: usize = children.iter().map(|name| name.len() + 16).sum();
        if self.path.len() == MAX_DEPTH
            || bytes > self.bytes_left
            || children.iter().any(|name| name.len() > 255)
        {
            return Shape::default();
        }
        self.bytes_left -= bytes;
        self.types.push(rust_type);
        let mut children: Vec<Shape> = (children.into_iter().enumerate())
            .map(|(position, name)| {
                self.path.push(position);
                let shape = self.shape();
                self.path.pop();
                Shape { name, ..shape }
            })
            .collect();
        self.types.pop();
        if kind == "struct" {
            self.examine(&mut children);
        }
        if matches!(kind, "struct" | "enum") {
            children.sort_by(|first, second| first.name.cmp(&second.name));
        }
        Shape { kind: kind.to_owned(), children, ..Shape::default() }
    }

    /// Offers a struct some of its fields, and sees what it complains about.
    fn examine(&self, fields: &mut [Shape]) {
        let offer = |offered: &[usize]| (self.run)(Probe::Reach(&self.path, Some(offered)));
        let mut required = Vec::new();
        while let Some(Stop::Missing(name)) = offer(&required)
            && let Some(at) = fields.iter().position(|field| field.name == name && !field.is_required)
        {
            fields[at].is_required = true;
            required.push(at);
        }
        // Serde lists the names of one field side by side.
        for at in 1..fields.len() {
            if matches!(offer(&[at - 1, at]), Some(Stop::Duplicate)) {
                (fields[at - 1].has_alias, fields[at].has_alias) = (true, true);
            }
        }
    }
}

/// How a run ends.
#[derive(Debug, thiserror::Error)]
#[error("this deserializer only looks at the type")]
enum Stop {
    /// The type at the end of the path. The fields of a variant have no Rust type of their own.
    Found {
        kind: &'static str,
        rust_type: Option<&'static str>,
        children: Vec<String>,
    },
    Missing(&'static str),
    Duplicate,
    Failed,
}

impl de::Error for Stop {
    fn custom<T: Display>(_: T) -> Stop {
        Stop::Failed
    }

    fn missing_field(field: &'static str) -> Stop {
        Stop::Missing(field)
    }

    fn duplicate_field(_: &'static str) -> Stop {
        Stop::Duplicate
    }
}

#[derive(Clone, Copy)]
enum Probe<'a> {
    /// Follows a path. At its end it reports the type, or offers a struct samples of these fields.
    Reach(&'a [usize], Option<&'a [usize]>),
    /// Makes up a value, at this depth.
    Sample(usize),
}

impl<'a> Probe<'a> {
    /// The child to follow, and the probes for all children. At the end of the path it reports the container instead.
    fn enter<T: ToString>(
        self,
        kind: &'static str,
        rust_type: Option<&'static str>,
        children: impl IntoIterator<Item = T>,
    ) -> Result<(Option<usize>, impl Fn(usize) -> Probe<'a>), Stop> {
        let (next, sample) = match self {
            Probe::Reach([], _) => {
                let children = children.into_iter().map(|child| child.to_string()).collect();
                return Err(Stop::Found { kind, rust_type, children });
            }
            Probe::Reach([next, rest @ ..], offered) => {
                (Some((*next, Probe::Reach(rest, offered))), Probe::Sample(0))
            }
            Probe::Sample(MAX_DEPTH) => return Err(Stop::Failed),
            Probe::Sample(depth) => (None, Probe::Sample(depth + 1)),
        };
        let probe = move |at| next.filter(|&(next, _)| next == at).map_or(sample, |(_, probe)| probe);
        Ok((next.map(|(next, _)| next), probe))
    }

    fn tuple<'de, V: Visitor<'de>>(
        self,
        rust_type: Option<&'static str>,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        let (_, probe) = self.enter("tuple", rust_type, 0..len)?;
        visitor.visit_seq(SeqDeserializer::new((0..len).map(probe)))
    }

    fn fields<'de, V: Visitor<'de>>(
        self,
        rust_type: Option<&'static str>,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, Stop> {
        let entries: Vec<_> = if let Probe::Reach([], Some(offered)) = self {
            offered.iter().map(|&at| (names[at], Probe::Sample(0))).collect()
        } else {
            let (next, probe) = self.enter("struct", rust_type, names)?;
            next.map_or(0..names.len(), |at| at..at + 1).map(|at| (names[at], probe(at))).collect()
        };
        visitor.visit_map(MapDeserializer::new(entries.into_iter()))
    }
}

impl IntoDeserializer<'_, Stop> for Probe<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// The methods for types without parts.
macro_rules! leaves {
    ($($method:ident $kind:literal $visit:ident($($sample:expr)?);)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
            self.enter($kind, None, 0..0).and_then(|_| visitor.$visit($($sample)?))
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Stop;

    leaves! {
        deserialize_any "" visit_unit();
        deserialize_ignored_any "" visit_unit();
        deserialize_identifier "" visit_u64(0);
        deserialize_unit "unit" visit_unit();
        deserialize_bool "bool" visit_bool(true);
        deserialize_i8 "i8" visit_i8(1);
        deserialize_i16 "i16" visit_i16(1);
        deserialize_i32 "i32" visit_i32(1);
        deserialize_i64 "i64" visit_i64(1);
        deserialize_i128 "i128" visit_i128(1);
        deserialize_u8 "u8" visit_u8(1);
        deserialize_u16 "u16" visit_u16(1);
        deserialize_u32 "u32" visit_u32(1);
        deserialize_u64 "u64" visit_u64(1);
        deserialize_u128 "u128" visit_u128(1);
        deserialize_f32 "f32" visit_f32(1.0);
        deserialize_f64 "f64" visit_f64(1.0);
        deserialize_char "char" visit_char('1');
        deserialize_str "string" visit_str("1");
        deserialize_string "string" visit_str("1");
        // As long as a UUID, which is a common key.
        deserialize_bytes "bytes" visit_bytes(&[1; 16]);
        deserialize_byte_buf "bytes" visit_bytes(&[1; 16]);
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Stop> {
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
        visitor.visit_seq(SeqDeserializer::new(next.into_iter().map(probe)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Stop> {
        // A struct with a flattened field asks for a map too, and then for identifiers, whose kind is unknown.
        let (next, probe) = self.enter("map", Some(type_name::<V::Value>()), ["key", ""])?;
        visitor.visit_map(MapDeserializer::new(next.into_iter().map(|_| (probe(0), probe(1)))))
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
        false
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
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Stop> {
        self.tuple(None, len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: Names, visitor: V) -> Result<V::Value, Stop> {
        self.fields(None, names, visitor)
    }
}
