//! Compares the structure of a value with that of its decoded copy.
//!
//! Some of serde's attributes are ambiguous in every format. For example, an untagged enum is read
//! as the first variant that fits. Both values may then have the same encoding, but they call the
//! serializer with other types. The *outline* of a value counts how often each type occurs at each
//! path. It leaves out the order of elements, which varies in a hash table, and the contents of
//! strings and numbers, which a type may normalize.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::de::value::Error;
use serde::ser::{self, Serialize, Serializer};

type Name = &'static str;
type Result<T = ()> = std::result::Result<T, Error>;

/// Returns the first path at which the outlines of two values differ. Fields with a name in
/// `ignored` are left out: they have `skip_deserializing`, so they are not meant to survive.
pub(super) fn first_difference<T: Serialize>(
    original: &T,
    decoded: &T,
    ignored: &BTreeSet<&str>,
) -> io::Result<Option<String>> {
    let walk = |value: &T, visit: &mut dyn FnMut(u64, &[Step])| {
        let mut walk = Walk { path: Vec::with_capacity(16), ignored, visit };
        value.serialize(Node { walk: &mut walk, hash: 0, length: 0 }).map_err(io::Error::other)
    };
    // Fast path: a sum of the hashes needs no table.
    let mut sum = 0_u64;
    walk(original, &mut |hash, _| sum = sum.wrapping_add(hash))?;
    walk(decoded, &mut |hash, _| sum = sum.wrapping_sub(hash))?;
    if sum == 0 {
        return Ok(None);
    }
    let mut surplus = BTreeMap::<u64, i64>::new();
    walk(original, &mut |hash, _| *surplus.entry(hash).or_default() += 1)?;
    walk(decoded, &mut |hash, _| *surplus.entry(hash).or_default() -= 1)?;
    let mut first = None;
    for value in [original, decoded] {
        walk(value, &mut |hash, path| {
            if first.is_none() && surplus.get(&hash) != Some(&0) {
                first = Some(path.as_flattened().concat());
            }
        })?;
    }
    Ok(first)
}

/// A segment of a path: a separator, and the name of a field or a variant.
type Step = [Name; 2];

struct Walk<'a> {
    path: Vec<Step>,
    ignored: &'a BTreeSet<&'a str>,
    /// The function that is called for each nested value, with its `Node::hash` and its path.
    visit: &'a mut dyn FnMut(u64, &[Step]),
}

/// The serializer of one nested value.
struct Node<'a, 'b> {
    walk: &'a mut Walk<'b>,
    /// A hash of the path, and of the types along it.
    hash: u64,
    /// The number of segments of `Walk::path` that lead to this value.
    length: usize,
}

impl<'b> Node<'_, 'b> {
    /// Records the type of the value.
    fn typed(mut self, name: Name) -> Self {
        self.hash = extend(self.hash, name);
        (self.walk.visit)(self.hash, &self.walk.path[..self.length]);
        self
    }

    fn step(self, step: Step) -> Self {
        self.walk.path.truncate(self.length);
        self.walk.path.push(step);
        Node { hash: extend(self.hash, step[1]), length: self.length + 1, walk: self.walk }
    }

    fn variant(self, name: Name, variant: Name) -> Self {
        self.step(["::", variant]).typed(name)
    }

    fn child(&mut self, step: Step) -> Node<'_, 'b> {
        Node { walk: &mut *self.walk, hash: self.hash, length: self.length }.step(step)
    }
}

/// Adds a name to a hash. The names come from the program, so a fast multiplicative hash is enough.
fn extend(hash: u64, name: Name) -> u64 {
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let hash = name.bytes().fold(mix(hash, 0xff), mix);
    hash ^ (hash >> 32)
}

/// Generates the `Serializer` methods for values without children.
macro_rules! scalars {
    ($($name:literal: $($method:ident($type:ty))+;)*) => {$($(
        fn $method(self, _: $type) -> Result {
            self.serialize_unit_struct($name)
        }
    )+)*};
}

impl Serializer for Node<'_, '_> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars! {
        "i8": serialize_i8(i8);
        "i16": serialize_i16(i16);
        "i32": serialize_i32(i32);
        "i64": serialize_i64(i64);
        "i128": serialize_i128(i128);
        "u8": serialize_u8(u8);
        "u16": serialize_u16(u16);
        "u32": serialize_u32(u32);
        "u64": serialize_u64(u64);
        "u128": serialize_u128(u128);
        "f32": serialize_f32(f32);
        "f64": serialize_f64(f64);
        "bool": serialize_bool(bool);
        "char": serialize_char(char);
        "str": serialize_str(&str);
        "bytes": serialize_bytes(&[u8]);
    }

    fn serialize_unit(self) -> Result {
        self.serialize_unit_struct("()")
    }

    fn serialize_none(self) -> Result {
        self.serialize_unit_struct("None")
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        value.serialize(self.typed("Some"))
    }

    fn serialize_unit_struct(self, name: Name) -> Result {
        self.typed(name);
        Ok(())
    }

    fn serialize_unit_variant(self, name: Name, _: u32, variant: Name) -> Result {
        self.variant(name, variant);
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result {
        value.serialize(self.typed(name))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result {
        value.serialize(self.variant(name, variant))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self> {
        Ok(self.typed("seq"))
    }

    fn serialize_tuple(self, _: usize) -> Result<Self> {
        Ok(self.typed("tuple"))
    }

    fn serialize_tuple_struct(self, name: Name, _: usize) -> Result<Self> {
        Ok(self.typed(name))
    }

    fn serialize_tuple_variant(self, name: Name, _: u32, variant: Name, _: usize) -> Result<Self> {
        Ok(self.variant(name, variant))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self> {
        Ok(self.typed("map"))
    }

    fn serialize_struct(self, name: Name, _: usize) -> Result<Self> {
        Ok(self.typed(name))
    }

    fn serialize_struct_variant(self, name: Name, _: u32, variant: Name, _: usize) -> Result<Self> {
        Ok(self.variant(name, variant))
    }
}

/// Implements serde's traits for compounds whose items have no names, and share one path.
macro_rules! unnamed {
    ($($trait:ident $($method:ident $step:literal)+;)*) => {$(
        impl ser::$trait for Node<'_, '_> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
                value.serialize(self.child(["", $step]))
            })+

            fn end(self) -> Result {
                Ok(())
            }
        }
    )*};
}

unnamed! {
    SerializeSeq serialize_element "[]";
    SerializeTuple serialize_element "[]";
    SerializeTupleStruct serialize_field "[]";
    SerializeTupleVariant serialize_field "[]";
    SerializeMap serialize_key "[key]" serialize_value "[]";
}

/// Implements serde's traits for compounds with named fields.
macro_rules! named {
    ($($trait:ident),*) => {$(
        impl ser::$trait for Node<'_, '_> {
            type Ok = ();
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Result {
                if self.walk.ignored.contains(name) {
                    return Ok(());
                }
                value.serialize(self.child([".", name]))
            }

            fn end(self) -> Result {
                Ok(())
            }
        }
    )*};
}

named!(SerializeStruct, SerializeStructVariant);
