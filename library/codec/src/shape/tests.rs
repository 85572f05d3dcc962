//! Tests of which releases are compatible, and of the values that a newer release writes for an
//! older one.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::collections::BTreeMap;
use std::num::NonZeroU32;

use bytes::Bytes;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use super::*;
use crate::Codec;

/// Defines a module with the types of a release. The arguments are the extra fields of `Job` and
/// the extra variants of `Command`.
macro_rules! release {
    ($name:ident { $($fields:tt)* } { $($variants:tt)* }) => {
        mod $name {
            use super::*;

            #[derive(Clone, Serialize, Deserialize, PartialEq, Default, Debug)]
            pub(super) struct Job { pub(super) id: u64, $($fields)* }

            #[derive(Clone, Serialize, Deserialize, PartialEq, Debug)]
            pub(super) enum Command {
                $($variants)*
                Put(Job),
                Route { by_address: BTreeMap<Result<[u8; 4], String>, (NonZeroU32, Option<Job>)> },
                Batch(Vec<Command>),
                Clear,
            }
        }
    };
}

release!(v1 {} {});
release!(v2 { #[serde(default)] pub(super) priority: u8 } { Pause, });
release!(required { priority: u8 } {});
release!(optional { note: Option<String> } {});
release!(aliased { #[serde(default, alias = "priority")] urgency: u8 } { Pause, });
release!(wider { #[serde(default)] priority: u16 } { Pause, });

#[test]
fn a_release_may_only_add_what_has_a_default_and_must_raise_its_level_for_it() {
    let first = v1::Command::shape();
    let second = v2::Command::shape();
    assert_eq!(first.check_extends(&first, "Command", false), Ok(()));
    assert_eq!(second.check_extends(&first, "Command", true), Ok(()));
    assert_eq!(optional::Command::shape().check_extends(&first, "Command", true), Ok(()));
    for (new, old, is_higher, text) in [
        (&second, &first, false, "`Command::Put.priority` is new: raise FEATURE_LEVEL"),
        (&first, &second, true, "`Command::Pause` was removed or renamed"),
        (
            &required::Command::shape(),
            &first,
            true,
            "`Command::Put.priority` is new: it needs #[serde(default)]",
        ),
        (
            &aliased::Command::shape(),
            &second,
            true,
            "`Command::Put.urgency` is new: it must not be another name",
        ),
        (
            &wider::Command::shape(),
            &second,
            true,
            "`Command::Put.priority` has changed its type (from u8 to u16)",
        ),
    ] {
        let error = new.check_extends(old, "Command", is_higher).expect_err(text);
        assert!(error.starts_with(text), "{error}");
    }
}

#[test]
fn a_command_is_written_for_the_older_release_unless_it_uses_something_new() {
    macro_rules! everywhere {
        ($release:ident, $job:expr) => {{
            let entry = (Ok([10, 0, 0, 1]), (NonZeroU32::MIN, Some($job)));
            let route = $release::Command::Route { by_address: [entry].into() };
            let batch = $release::Command::Batch(vec![
                $release::Command::Clear,
                $release::Command::Batch(vec![route.clone()]),
            ]);
            [$release::Command::Put($job), route, batch]
        }};
    }
    let for_first = |command: &v2::Command| {
        let mut bytes = Vec::new();
        command.encode(&mut bytes).expect("it can be encoded");
        let restricted = v2::Command::restrict(&bytes.into(), &v1::Command::shape(), None).ok()?;
        Some(v1::Command::decode(&restricted).expect("the first release can decode it"))
    };
    let expected = everywhere!(v1, v1::Job { id: 7 }).map(Some);
    assert_eq!(everywhere!(v2, v2::Job { id: 7, priority: 0 }).each_ref().map(for_first), expected);
    assert_eq!(
        everywhere!(v2, v2::Job { id: 7, priority: 1 }).each_ref().map(for_first),
        [None, None, None]
    );
    assert_eq!(for_first(&v2::Command::Batch(vec![v2::Command::Pause])), None);
}

#[test]
fn values_of_opaque_types_need_a_declared_level() {
    #[derive(Serialize, Deserialize)]
    struct Open {
        #[serde(flatten)]
        job: v2::Job,
        either: Either,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Either {
        Job(v2::Job),
    }
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind", content = "content")]
    enum Adjacent {
        Job(v2::Job),
        Nothing,
    }
    fn assert_opaque<T: Codec>(command: &T, path: &str) {
        assert_eq!(T::shape().opaque_paths("Command"), [path]);
        let error = restrict_to::<T, T>(command, None).expect_err(path).to_string();
        assert!(error.starts_with(&format!("`{path}` has an opaque type")), "{error}");
        restrict_to::<T, T>(command, Some(2)).expect("its level is declared");
    }
    let job = v2::Job::default;
    assert_opaque(&Open { job: job(), either: Either::Job(job()) }, "Command");
    assert_opaque(&vec![Either::Job(job())], "Command[]");
    assert_opaque(&Adjacent::Job(job()), "Command.content");
    assert_opaque(&Checked::<false>("#fff".into()), "Command");
    assert_opaque(&vec![Priority::Low], "Command[]");
    assert_eq!(<(Checked<false>, v2::Job)>::shape().opaque_paths(""), [".0", ".1"]);
    restrict_to::<Adjacent, _>(&Adjacent::Nothing, None).expect("it has no opaque value");
    assert_incompatible::<v2::Job, Either>("from struct to dynamic");
}

/// An enum that is written as a number, as with `serde_repr`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
enum Priority {
    Low,
}

impl From<Priority> for u8 {
    fn from(_: Priority) -> u8 {
        1
    }
}

impl TryFrom<u8> for Priority {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        if number == 1 { Ok(Priority::Low) } else { Err("invalid") }
    }
}

fn encoded(value: &impl Codec) -> Bytes {
    let mut bytes = Vec::new();
    value.encode(&mut bytes).expect("it can be encoded");
    bytes.into()
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_five(number: &u8) -> bool {
    *number == 5
}

#[test]
fn a_release_may_begin_or_cease_to_skip_a_default() {
    release!(skips { #[serde(default, skip_serializing_if = "is_five")] tries: u8 } {});
    release!(writes { #[serde(default)] pub(super) tries: u8 } {});
    let written = writes::Command::Put(writes::Job { id: 7, tries: 5 });
    skips::Command::decode(&encoded(&written)).expect("no field is lost");
}

#[test]
fn a_tagged_type_may_begin_to_skip_an_empty_string() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Put {
            #[serde(default, skip_serializing_if = "String::is_empty")]
            note: String,
        },
    }
    let written = BTreeMap::from(
        [("kind", "Put"), ("note", "")].map(|(key, text)| (key.to_owned(), text.to_owned())),
    );
    Tagged::decode(&encoded(&written)).expect("no field is lost");
}

#[test]
fn a_map_key_that_the_reader_writes_differently_is_no_lost_field() {
    let written = BTreeMap::from([("0:0:0:0:0:0:0:1".to_owned(), 7_u8)]);
    let read = BTreeMap::<IpAddr, u8>::decode(&encoded(&written)).expect("no field is lost");
    assert_eq!(read, BTreeMap::from([(Ipv6Addr::LOCALHOST.into(), 7)]));
}

#[test]
fn a_corrected_release_reads_the_commands_of_its_trial_and_a_later_one_checks_them() {
    #[derive(Serialize, Deserialize, Default)]
    struct Flat<T> {
        #[serde(flatten)]
        job: T,
    }
    let trial = encoded(&Flat { job: v2::Job { id: 7, priority: 3 } });
    let logged = Flat::<v2::Job>::restrict(&trial, &Flat::<v1::Job>::shape(), Some(2)).unwrap();
    assert!(Flat::<v1::Job>::decode_in_release(&logged, 2).is_ok());
    assert!(Flat::<v1::Job>::decode_in_release(&logged, 3).is_err());
}

#[test]
fn a_type_may_accept_other_samples_at_a_higher_level() {
    for (first, second) in [
        (Ipv4Addr::shape(), IpAddr::shape()),
        (<Checked<true>>::shape(), String::shape()),
        (<Checked<false>>::shape(), <Checked<true>>::shape()),
        (Priority::shape(), u8::shape()),
    ] {
        for (old, new) in [(&first, &second), (&second, &first)] {
            assert_eq!(new.check_extends(old, "Command", true), Ok(()));
            assert!(
                new.check_extends(old, "Command", false)
                    .unwrap_err()
                    .ends_with("raise FEATURE_LEVEL")
            );
        }
    }
    assert_incompatible::<Ipv4Addr, Checked<true>>("from string of IPv4 to string of timestamp");
    assert_incompatible::<Priority, u16>("from checked u8 to u16");
}

#[test]
fn a_string_with_a_new_format_is_opaque_during_the_upgrade() {
    release!(old { from: Option<Ipv4Addr>, to: Option<Ipv4Addr> } {});
    release!(new { from: Option<Ipv4Addr>, hops: Option<u8>, pub(super) to: Option<IpAddr> } {});
    let older = old::Command::shape();
    let older = older.with_changed_formats_opaque(&new::Command::shape());
    assert_eq!(older.opaque_paths(""), ["::Put.to", "::Route.by_address[].1.to"]);
    let put = |job: &new::Job| encoded(&new::Command::Put(job.clone()));
    let mut job = new::Job::default();
    new::Command::restrict(&put(&job), &older, None).expect("it has no address");
    job.to = Some(Ipv4Addr::LOCALHOST.into());
    new::Command::restrict(&put(&job), &older, None).expect_err("its level is unknown");
    new::Command::restrict(&put(&job), &older, Some(2)).expect("its level is declared");
}

#[test]
fn a_field_that_only_the_parent_requires_is_not_required() {
    #[derive(Serialize, Deserialize)]
    struct Parent<T> {
        child: T,
        priority: u8,
    }
    assert_eq!(
        <Parent<v2::Job>>::shape().check_extends(&<Parent<v1::Job>>::shape(), "Command", true),
        Ok(())
    );
}

/// Encodes a command for an older release of level 1, and asserts that the older release can decode
/// it.
fn restrict_to<Old: Codec, New: Codec>(
    command: &New,
    declared_by: Option<u8>,
) -> std::io::Result<()> {
    let mut bytes = Vec::new();
    command.encode(&mut bytes)?;
    let restricted = New::restrict(&bytes.into(), &Old::shape(), declared_by)?;
    Old::decode_in_release(&restricted, 1).expect("the old release can decode it");
    Ok(())
}

#[test]
fn types_beyond_the_size_limit_are_opaque() {
    assert!(<[[u8; 32]; 32]>::shape().opaque_paths("").is_empty());
    assert!(<[[[u8; 32]; 32]; 4]>::shape().opaque_paths("Self").contains(&"Self.3".to_owned()));
}

#[test]
fn a_field_that_the_older_release_requires_must_not_be_skipped() {
    release!(old { tags: Vec<u8> } {});
    release!(new { #[serde(default, skip_serializing_if = "Vec::is_empty")] tags: Vec<u8> } {});
    let error =
        restrict_to::<old::Command, _>(&new::Command::Put(new::Job::default()), None).unwrap_err();
    assert_eq!(error.to_string(), "`Command::Put.tags` is skipped, but required");
}

/// A string type that validates its input: a timestamp if `IS_DATE`, otherwise a format that none
/// of the sample strings in `TEXTS` matches.
#[derive(Clone, Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
#[serde(try_from = "String")]
struct Checked<const IS_DATE: bool>(String);

impl<const IS_DATE: bool> TryFrom<String> for Checked<IS_DATE> {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let is_valid = if IS_DATE { text.ends_with('Z') } else { text.starts_with('#') };
        if is_valid { Ok(Checked(text)) } else { Err("invalid") }
    }
}

fn assert_incompatible<Old: Codec, New: Codec>(text: &str) {
    let error = New::shape().check_extends(&Old::shape(), "Command", true).expect_err(text);
    assert!(error.contains(text), "{error}");
}

#[test]
fn map_values_are_traced_whatever_the_key_accepts() {
    type Map<V> = BTreeMap<Checked<false>, V>;
    assert_incompatible::<Map<v2::Job>, Map<v1::Job>>("`Command[].priority` was removed");
}

#[test]
fn a_required_field_after_a_date_is_traced() {
    release!(old { at: Checked<true> } {});
    release!(new { at: Checked<true>, priority: u8 } {});
    assert_incompatible::<old::Command, new::Command>(
        "priority` is new: it needs #[serde(default)]",
    );
}

#[test]
fn an_alias_is_traced_without_a_sample_of_its_field() {
    release!(old { color: Checked<false> } {});
    release!(new { #[serde(default, alias = "color")] tint: Checked<false> } {});
    assert_incompatible::<old::Command, new::Command>("tint` is new: it must not be another name");
}

#[test]
fn shape_decoding_is_all_or_nothing() {
    let shape = aliased::Command::shape();
    let mut bytes = Vec::new();
    shape.encode(&mut bytes);
    assert_eq!(Shape::decode(&mut &bytes[..]), Some(shape));
    assert!((0..bytes.len()).all(|length| Shape::decode(&mut &bytes[..length]).is_none()));
}

proptest! {
    #[test]
    fn a_damaged_shape_causes_no_panic(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let mut bytes = Vec::new();
        let mut command = Vec::new();
        v1::Command::shape().encode(&mut bytes);
        *at.get_mut(&mut bytes) = byte;
        let batch = v2::Command::Batch(vec![v2::Command::Put(v2::Job::default())]);
        batch.encode(&mut command).expect("it can be encoded");
        if let Some(damaged) = Shape::decode(&mut &bytes[..]) {
            let _ = v2::Command::shape().check_extends(&damaged, "Command", true);
            let _ = v2::Command::restrict(&command.into(), &damaged, None);
        }
    }
}
