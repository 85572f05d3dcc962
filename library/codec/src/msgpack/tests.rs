//! Tests that every value of serde's data model survives a command, an output and a snapshot, or is
//! refused when it is written.

#![expect(clippy::option_option, reason = "nested options are under test")]

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ffi::CString;
use std::fmt::Debug;
use std::io;

use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{COMMAND_DEPTH, MAX_DEPTH};
use crate::{Codec, decode_state, encode_state, load_with_serde, save_with_serde};

/// Derives the traits that the tests need for each of the types.
macro_rules! types {
    ($($type:item)*) => {$(
        #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
        $type
    )*};
}

trait Data: Serialize + DeserializeOwned + Clone + PartialEq + Debug + Send + 'static {}

impl<T: Serialize + DeserializeOwned + Clone + PartialEq + Debug + Send + 'static> Data for T {}

types! {
    struct Machine<T>(T);
    struct Unit;
    struct Newtype<T>(T);
    struct Pair(Value, Value);
    struct Field<T> { field: T }
    struct Flattened<T> { #[serde(flatten)] inner: T }
    #[serde(tag = "tag")]
    enum Internal<T> { Only { field: T } }
    #[serde(tag = "tag", content = "content")]
    enum Adjacent<T> { Only(T) }
    #[serde(untagged)]
    enum Untagged<T> { Only(T) }
    #[serde(untagged)]
    enum Either<A, B> { First(A), Second(B) }

    /// Every type of the data model, and every representation, nested in each other.
    enum Value {
        UnitVariant,
        Units((), Unit, [u8; 0]),
        Unsigned(u8, u16, u32, u64),
        Signed(i8, i16, i32, i64),
        Wide(u128, i128),
        Floats(Floats),
        Text { flag: bool, letter: char, text: String, bytes: CString },
        Nils(Option<()>, Option<Unit>, Option<Newtype<Option<Option<Untagged<()>>>>>),
        Optional(Option<Option<Box<Value>>>),
        Pair(Box<Pair>),
        Sequence(Vec<Value>),
        UnknownLength(#[serde(serialize_with = "without_length")] Vec<Value>),
        Map(BTreeMap<Option<Option<(i8, bool)>>, Value>),
        Flattened(Box<Flattened<Field<Value>>>),
        FlattenedMap(Flattened<BTreeMap<u16, Value>>),
        Internal(Box<Internal<Value>>),
        Adjacent(Box<Adjacent<Value>>),
        Untagged(Box<Untagged<Value>>),
    }
}

/// Floats that are compared by their bits, so that NaNs and the sign of zero count.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Floats(f32, f64);

impl PartialEq for Floats {
    fn eq(&self, other: &Floats) -> bool {
        self.0.to_bits() == other.0.to_bits() && self.1.to_bits() == other.1.to_bits()
    }
}

fn without_length<S: Serializer>(values: &[Value], serializer: S) -> Result<S::Ok, S::Error> {
    let mut values = values.iter();
    serializer.collect_seq(std::iter::from_fn(|| values.next()))
}

fn encoded(value: &impl Data) -> io::Result<Bytes> {
    let mut bytes = Vec::new();
    value.encode(&mut bytes)?;
    Ok(bytes.into())
}

fn through_snapshot<T: Data>(value: &T) -> io::Result<T> {
    let bytes = encode_state(&Machine(value.clone()), 1, None)?;
    Ok(decode_state::<Machine<T>>(&bytes, 1).expect("a written snapshot loads").0)
}

fn assert_survives<T: Data>(value: &T) {
    let bytes = encoded(value).unwrap();
    assert_eq!(T::decode(&bytes).unwrap(), *value);
    assert_eq!(T::decode_output(&bytes).unwrap(), *value);
    assert_eq!(through_snapshot(value).unwrap(), *value);
    let mut bytes = Vec::new();
    save_with_serde::<T>(value, &mut bytes).unwrap();
    assert_eq!(load_with_serde::<T>(&mut &bytes[..]).unwrap(), *value);
}

fn assert_refused(value: &impl Data, text: &str) {
    for error in [encoded(value).unwrap_err(), through_snapshot(value).unwrap_err()] {
        assert!(error.to_string().contains(text), "{error}");
    }
}

/// Generates the values without children that plain MessagePack can represent.
fn scalars() -> impl Strategy<Value = Value> {
    use proptest::num::{f32, f64};
    let number = || (any::<i64>(), 0..64).prop_map(|(number, shift)| number >> shift);
    prop_oneof![
        Just(Value::UnitVariant),
        number().prop_map(|it| Value::Unsigned(it as u8, it as u16, it as u32, it as u64)),
        number().prop_map(|it| Value::Signed(it as i8, it as i16, it as i32, it)),
        (f32::ANY | f32::SIGNALING_NAN, f64::ANY | f64::SIGNALING_NAN)
            .prop_map(|(single, double)| Value::Floats(Floats(single, double))),
        any::<(bool, char, String, CString)>()
            .prop_map(|(flag, letter, text, bytes)| Value::Text { flag, letter, text, bytes }),
    ]
}

fn nils() -> impl Strategy<Value = Value> {
    let nested = option::of(option::of(Just(Untagged::Only(())))).prop_map(Newtype);
    prop_oneof![
        Just(Value::Units((), Unit, [])),
        (any::<Option<()>>(), option::of(Just(Unit)), option::of(nested))
            .prop_map(|(unit, named, nested)| Value::Nils(unit, named, nested)),
    ]
}

fn wide_integers() -> impl Strategy<Value = Value> {
    (any::<i128>(), 0..128).prop_map(|(it, shift)| Value::Wide(it as u128 >> shift, it >> shift))
}

fn nested(leaves: impl Strategy<Value = Value> + 'static) -> impl Strategy<Value = Value> {
    leaves.prop_recursive(4, 48, 2, |value| {
        let value = || value.clone();
        prop_oneof![
            option::of(option::of(value().prop_map(Box::new))).prop_map(Value::Optional),
            (value(), value()).prop_map(|(left, right)| Value::Pair(Pair(left, right).into())),
            vec(value(), 0..3).prop_map(Value::Sequence),
            vec(value(), 0..3).prop_map(Value::UnknownLength),
            btree_map(any::<Option<Option<(i8, bool)>>>(), value(), 0..3).prop_map(Value::Map),
            value().prop_map(|field| Value::Flattened(Flattened { inner: Field { field } }.into())),
            btree_map(any::<u16>(), value(), 0..3)
                .prop_map(|inner| Value::FlattenedMap(Flattened { inner })),
            value().prop_map(|field| Value::Internal(Internal::Only { field }.into())),
            value().prop_map(|value| Value::Adjacent(Adjacent::Only(value).into())),
            value().prop_map(|value| Value::Untagged(Untagged::Only(value).into())),
        ]
    })
}

proptest! {
    #[test]
    fn every_value_survives(value in nested(prop_oneof![scalars(), nils()])) {
        assert_survives(&value);
    }

    #[test]
    fn a_wide_integer_survives_unless_serde_buffers_it(field in wide_integers()) {
        assert_survives(&field);
        assert_refused(&Value::Internal(Internal::Only { field }.into()), "128");
    }

    #[test]
    fn plain_values_have_the_same_bytes_as_in_rmp_serde(values in vec(scalars(), 0..20)) {
        let value = Value::UnknownLength(values);
        assert_eq!(encoded(&value).unwrap(), rmp_serde::to_vec_named(&value).unwrap());
    }

    #[test]
    fn damaged_input_causes_no_panic(
        value in nested(prop_oneof![scalars(), nils()]),
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
    ) {
        let mut bytes = encoded(&value).unwrap().to_vec();
        assert!(Value::decode(&bytes[..at.index(bytes.len())].to_vec().into()).is_err());
        *at.get_mut(&mut bytes) = byte;
        let _ = Value::decode(&bytes.into());
    }
}

/// Adds a `Some` to any field that is present, as types that are made for JSON do.
fn present<'de, D: Deserializer<'de>, T: Data>(input: D) -> Result<Option<T>, D::Error> {
    T::deserialize(input).map(Some)
}

types! {
    struct JsonPatch {
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        field: Option<Option<serde_json::Value>>,
    }
}

#[test]
fn a_patch_of_a_json_value_survives_in_a_borrowed_form() {
    let patch = JsonPatch { field: Some(None) };
    let mut bytes = Vec::new();
    save_with_serde::<Vec<JsonPatch>>(&[&patch], &mut bytes).unwrap();
    assert_eq!(load_with_serde::<Vec<JsonPatch>>(&mut &bytes[..]).unwrap(), [patch]);
}

#[test]
fn a_patch_of_a_json_value_survives_beside_a_plain_option() {
    for field in [None, Some(None), Some(Some(serde_json::Value::Null))] {
        assert_survives(&(JsonPatch { field }, Field { field: Some(None::<u8>) }));
    }
}

#[test]
fn options_with_the_same_names_and_types_are_told_apart() {
    type Nested = Option<Option<u8>>;
    types! {
        struct Both { #[serde(deserialize_with = "present")] json: Nested, plain: Nested }
        struct Tuple(#[serde(deserialize_with = "present")] Nested, Nested);
        enum Json { Set { #[serde(deserialize_with = "present")] field: Nested } }
        enum Plain { Set { field: Nested } }
        #[serde(tag = "tag")]
        enum Tagged {
            Json { #[serde(deserialize_with = "present")] field: Nested },
            Plain { field: Nested },
        }
    }
    let field = Some(None);
    assert_survives(&Flattened { inner: Both { json: field, plain: field } });
    assert_survives(&Tuple(field, field));
    assert_survives(&(Json::Set { field }, Plain::Set { field }));
    assert_survives(&vec![Tagged::Json { field }, Tagged::Plain { field }]);
}

#[test]
fn patches_survive_in_a_collection_that_reorders_them() {
    types! {
        #[derive(Eq, PartialOrd, Ord)]
        struct Patch {
            #[serde(deserialize_with = "present")]
            json: Option<Option<()>>,
            plain: Option<Option<u8>>,
        }
    }
    let patches = [
        Patch { json: Some(Some(())), plain: Some(None) },
        Patch { json: Some(None), plain: None },
    ];
    let mut bytes = Vec::new();
    save_with_serde::<BTreeSet<Patch>>(&patches, &mut bytes).unwrap();
    assert_eq!(load_with_serde::<BTreeSet<Patch>>(&mut &bytes[..]).unwrap(), patches.into());
}

#[test]
fn a_patch_that_is_made_for_json_survives_beside_a_plain_one() {
    types! {
        struct Patch {
            #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
            json: Option<Option<u8>>,
            plain: Option<Option<u8>>,
        }
    }
    let values = [None, Some(None), Some(Some(1))];
    for json in values {
        for plain in values {
            assert_survives(&Patch { json, plain });
            assert_survives(&Internal::Only { field: Patch { json, plain } });
        }
    }
}

#[test]
fn a_value_that_serde_would_read_as_another_is_refused() {
    types! {
        struct Lossy {
            #[serde(default = "one", skip_serializing_if = "Vec::is_empty")]
            ports: Vec<u8>,
        }
    }
    fn one() -> Vec<u8> {
        vec![1]
    }
    assert_refused(&Lossy { ports: Vec::new() }, ".ports` would change");
    assert_refused(&Field { field: Either::<f32, f64>::Second(0.1) }, ".field` would change");
    assert_refused(&Flattened::<Option<Field<Option<u8>>>> { inner: None }, "would change");
    assert_refused(&Either::<u8, Newtype<u16>>::Second(Newtype(255)), "would change");
    assert_survives(&Either::<u8, Newtype<u16>>::Second(Newtype(256)));
}

#[test]
fn an_integer_that_would_load_as_another_type_is_refused() {
    assert_refused(&Either::<f64, u64>::Second(u64::MAX), "would change");
    assert_refused(&Either::<i64, u64>::Second(5), "would change");
    assert_survives(&Either::<i64, u64>::Second(u64::MAX));
}

#[test]
fn a_negative_flattened_key_survives_unless_serde_buffers_it() {
    let field = Flattened { inner: BTreeMap::from([(-1, 0)]) };
    assert_survives(&field);
    assert_refused(&Internal::Only { field }, "expected field identifier");
}

#[test]
fn another_order_and_a_cache_that_is_not_read_are_no_change() {
    #[derive(Serialize, Deserialize)]
    struct Cached {
        #[serde(skip_deserializing)]
        cache: Vec<u8>,
        #[serde(serialize_with = "reversed")]
        heap: BinaryHeap<Option<u8>>,
    }
    fn reversed<S: Serializer>(heap: &BinaryHeap<Option<u8>>, out: S) -> Result<S::Ok, S::Error> {
        out.collect_seq(heap.iter().rev())
    }
    let cached = Cached { cache: vec![1], heap: [Some(2), Some(1), None].into() };
    cached.encode(&mut Vec::new()).unwrap();
}

/// Checks the limits for a type to which `wrap` adds one level.
fn assert_depth_is_limited<T: Data>(leaf: &T, wrap: fn(T) -> T) {
    let nest = |depth| (0..depth).fold(leaf.clone(), |value, _| wrap(value));
    assert_survives(&nest(COMMAND_DEPTH));
    let error = T::decode(&encoded(&nest(COMMAND_DEPTH + 1)).unwrap()).unwrap_err();
    assert!(error.to_string().contains("more than 128 levels"), "{error}");
    assert_eq!(through_snapshot(&nest(MAX_DEPTH)).unwrap(), nest(MAX_DEPTH));
    assert_refused(&nest(MAX_DEPTH + 1), &format!("more than {MAX_DEPTH} levels"));
}

#[test]
fn every_kind_of_nesting_is_limited() {
    types! {
        enum Chain { End, Link(Box<Chain>) }
        struct List(Option<Box<Field<List>>>);
        struct Count(Option<Box<Count>>);
    }
    assert_depth_is_limited(&Chain::End, |chain| Chain::Link(chain.into()));
    assert_depth_is_limited(&List(None), |field| List(Some(Field { field }.into())));
    let count = |depth| (0..depth).fold(Count(None), |count, _| Count(Some(count.into())));
    assert_survives(&count(4));
    assert_refused(&count(5), "more than 4 levels");
    let bytes = encoded(&count(3)).unwrap();
    assert_eq!(Count::restrict(&bytes, &Count::shape(), None).unwrap(), bytes);
}

#[test]
fn three_bytes_cannot_fill_the_buffer_of_serde_with_options() {
    let read = |somes| super::read::<Untagged<serde_json::Value>>(&[0xd4, 0, somes], COMMAND_DEPTH);
    read(4).unwrap();
    assert!(read(5).unwrap_err().to_string().contains("more than 4 levels"));
}

/// Saves and loads the deepest value of a type to which `wrap` adds one level, on a default stack.
fn assert_fits_the_stack<T: Data>(wrap: fn(Option<Box<T>>) -> T) {
    let run = move || {
        let value = (1..MAX_DEPTH).fold(wrap(None), |value, _| wrap(Some(value.into())));
        assert_eq!(through_snapshot(&value).unwrap(), value);
        // An error causes a second pass, which tracks the path.
        let bytes = encoded(&value).unwrap();
        T::decode_output(&bytes.slice(..bytes.len() - 1)).unwrap_err();
    };
    std::thread::Builder::new().stack_size(2 << 20).spawn(run).unwrap().join().unwrap();
}

#[test]
fn the_deepest_values_fit_the_stack() {
    types! {
        #[derive(Default)]
        struct Wide {
            a: String, b: String, c: String, d: String, e: String, f: String, g: String, h: String,
            i: String, j: String, k: String, l: String, m: String, n: String, o: String,
            next: Option<Box<Wide>>,
        }
        struct Tagged(Internal<Option<Box<Tagged>>>);
        struct Flat(Untagged<Flattened<Field<Option<Box<Flat>>>>>);
    }
    assert_fits_the_stack(|next| serde_json::Value::from_iter([("next", next.map(|it| *it))]));
    assert_fits_the_stack(|field| Tagged(Internal::Only { field }));
    assert_fits_the_stack(|field| Flat(Untagged::Only(Flattened { inner: Field { field } })));
    assert_fits_the_stack(|next| Wide { next, ..Wide::default() });
}
