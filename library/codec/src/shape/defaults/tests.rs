//! Tests that two releases cannot give a skipped field different values.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::num::NonZeroU8;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};

use crate::{Codec, Shape};

#[derive(Serialize, Deserialize, PartialEq)]
struct Tries<const DEFAULT: u32>(u32);

impl<const DEFAULT: u32> Default for Tries<DEFAULT> {
    fn default() -> Self {
        Tries(DEFAULT)
    }
}

#[derive(Serialize, Deserialize)]
struct Skips<T: Default + PartialEq> {
    #[serde(default, skip_serializing_if = "is_default")]
    field: T,
}

#[derive(Serialize, Deserialize, Default, PartialEq)]
struct Writes<T> {
    #[serde(default)]
    field: T,
}

#[derive(Serialize, Deserialize, Default, PartialEq)]
struct Requires<T> {
    field: T,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Returns the shape of a state type, as a member reads it from the log.
fn shape<T: Codec>() -> Shape {
    let mut bytes = Vec::new();
    T::shape().encode(&mut bytes);
    Shape::decode(&mut &bytes[..]).unwrap()
}

fn upgrade<Old: Codec, New: Codec>() -> Result<(), String> {
    shape::<New>().check_extends(&shape::<Old>(), "Self", true)
}

fn assert_changed<Old: Codec, New: Codec>(path: &str) {
    let error = upgrade::<Old, New>().expect_err(path);
    assert!(error.starts_with(&format!("`{path}` has changed or lost its default")), "{error}");
}

#[test]
fn a_default_must_stay_if_either_release_skips_it() {
    assert_changed::<Skips<Tries<3>>, Skips<Tries<5>>>("Self.field");
    assert_changed::<Skips<Tries<3>>, Writes<Tries<5000>>>("Self.field");
    assert_changed::<Writes<Tries<3>>, Skips<Tries<5>>>("Self.field");
    assert_changed::<Skips<Tries<3>>, Requires<u32>>("Self.field");
    assert_changed::<Skips<Writes<Tries<3>>>, Skips<Writes<Tries<5>>>>("Self.field.field");
    upgrade::<Skips<Tries<3>>, Writes<Tries<3>>>().unwrap();
    upgrade::<Writes<Tries<3>>, Skips<Tries<3>>>().unwrap();
    upgrade::<Writes<Tries<3>>, Writes<Tries<5000>>>().unwrap();
}

#[test]
fn a_default_is_found_behind_containers_and_validated_values() {
    #[derive(Serialize, Deserialize)]
    enum Tree<T> {
        Branch { left: Box<Tree<T>>, jobs: BTreeMap<IpAddr, Vec<(NonZeroU8, Option<T>, char)>> },
        Leaf(String),
    }
    assert_changed::<Tree<Skips<Tries<3>>>, Tree<Skips<Tries<5>>>>("Self::Branch.jobs[][].1.field");
}

#[test]
fn a_default_variant_must_stay() {
    #[derive(Serialize, Deserialize, Default, PartialEq)]
    enum Old {
        #[default]
        Low,
        High,
    }
    #[derive(Serialize, Deserialize, Default, PartialEq)]
    enum Extended {
        #[default]
        Low,
        High,
        Automatic,
    }
    #[derive(Serialize, Deserialize, Default, PartialEq)]
    enum Changed {
        Low,
        #[default]
        High,
    }
    upgrade::<Skips<Old>, Skips<Extended>>().unwrap();
    assert_changed::<Skips<Old>, Skips<Changed>>("Self.field");
}

#[test]
fn only_a_default_that_can_be_identified_may_be_skipped() {
    type Usual = (Skips<Option<IpAddr>>, Skips<Duration>, Skips<(f64, bool, String, Vec<u8>)>);
    let usual = shape::<Usual>();
    usual.check_skipped_defaults("Self").unwrap();
    assert!(usual.children.iter().all(|it| it.children[0].default.unwrap().is_skipped));
    shape::<Writes<Tries<5000>>>().check_skipped_defaults("Self").unwrap();
    assert_eq!(
        shape::<Skips<Tries<5000>>>().check_skipped_defaults("Self").unwrap_err(),
        "Self.field"
    );
}

#[test]
fn a_field_of_a_patch_may_be_skipped_when_it_is_absent() {
    fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
        input: D,
    ) -> Result<Option<T>, D::Error> {
        T::deserialize(input).map(Some)
    }
    #[derive(Serialize, Deserialize, Default, PartialEq)]
    #[serde(untagged, from = "Option<u8>")]
    enum Update {
        #[default]
        Absent,
        Present(Option<u8>),
    }
    impl From<Option<u8>> for Update {
        fn from(value: Option<u8>) -> Update {
            Update::Present(value)
        }
    }
    #[derive(Serialize, Deserialize)]
    struct Patch {
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        field: Option<u8>,
    }
    shape::<(Patch, Skips<Update>)>().check_skipped_defaults("Self").unwrap();
    assert_changed::<Patch, Skips<u8>>("Self.field");
    assert_changed::<Skips<Update>, Skips<Option<u8>>>("Self.field");
}

#[test]
fn a_default_is_identified_though_a_part_of_it_varies() {
    /// Returns another number on each call, like a clock.
    fn now() -> u32 {
        static CLOCK: AtomicU32 = AtomicU32::new(1000);
        CLOCK.fetch_add(1, Ordering::Relaxed)
    }
    /// Returns the same elements in another order on each call, like a hash set.
    fn shuffled() -> Vec<u8> {
        let mut ports: Vec<u8> = (0..100).collect();
        ports.rotate_left(now() as usize % 100);
        ports
    }
    #[derive(Serialize, Deserialize)]
    #[serde(default)]
    struct Varying {
        field: u32,
        created: u32,
        ports: Vec<u8>,
    }
    impl Default for Varying {
        fn default() -> Varying {
            Varying { field: 0, created: now(), ports: shuffled() }
        }
    }
    #[derive(Serialize, Deserialize)]
    struct Opaque {
        #[serde(default = "shuffled")]
        ports: Vec<u8>,
        #[serde(flatten)]
        rest: (),
    }
    impl Default for Opaque {
        fn default() -> Opaque {
            Opaque { ports: shuffled(), rest: () }
        }
    }
    upgrade::<Skips<Writes<u32>>, Writes<Varying>>().unwrap();
    upgrade::<Skips<(u8, Writes<u32>)>, Writes<(u8, Varying)>>().unwrap();
    assert_changed::<Skips<Requires<u32>>, Writes<Requires<Tries<5>>>>("Self.field");
    assert!(shape::<Writes<Opaque>>().children[0].default.is_some());
}

#[test]
fn a_skipped_struct_may_gain_fields_and_defaults() {
    #[derive(Serialize, Deserialize, Default, PartialEq)]
    #[serde(default)]
    struct Extended<T: Default> {
        field: T,
        added: Tries<7>,
    }
    #[derive(Serialize, Deserialize, PartialEq)]
    struct Enabled<T>(Option<T>);
    impl<T: Default> Default for Enabled<T> {
        fn default() -> Self {
            Enabled(Some(T::default()))
        }
    }
    type Old = Requires<u32>;
    type Same = Extended<u32>;
    type Changed = Extended<Tries<5>>;
    upgrade::<Skips<Old>, Skips<Same>>().unwrap();
    upgrade::<Skips<Old>, Writes<Same>>().unwrap();
    upgrade::<Writes<Old>, Skips<Same>>().unwrap();
    upgrade::<Skips<Requires<Old>>, Skips<Extended<Same>>>().unwrap();
    upgrade::<Skips<Enabled<(u8, Old)>>, Skips<Enabled<(u8, Same)>>>().unwrap();
    upgrade::<Skips<Option<Old>>, Skips<Option<Changed>>>().unwrap();
    assert_changed::<Skips<Old>, Skips<Changed>>("Self.field");
    assert_changed::<Skips<Old>, Writes<Extended<Tries<5000>>>>("Self.field");
    assert_changed::<Skips<Enabled<(u8, Old)>>, Skips<Enabled<(u8, Changed)>>>("Self.field");
}
