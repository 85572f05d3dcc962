//! Which releases can follow each other, and what a newer one writes for an older one.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use super::*;
use crate::machine::Codec;

/// Defines the types of a release, in which `Job` has these fields besides `id`, and `Command` these variants besides the first ones.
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

fn schema<T: Codec>() -> Schema {
    Schema { command: T::shape().into(), ..Schema::default() }
}

#[test]
fn a_release_may_only_add_what_has_a_default_and_must_raise_its_level_for_it() {
    let (first, second) = (schema::<v1::Command>(), schema::<v2::Command>());
    assert_eq!(first.check_extends(&first, false), Ok(()));
    assert_eq!(second.check_extends(&first, true), Ok(()));
    assert_eq!(schema::<optional::Command>().check_extends(&first, true), Ok(()));
    for (new, old, is_higher, text) in [
        (&second, &first, false, "`Command::Put.priority` is new: raise FEATURE_LEVEL"),
        (&first, &second, true, "`Command::Pause` was removed or renamed"),
        (
            &schema::<required::Command>(),
            &first,
            true,
            "`Command::Put.priority` is new: it needs #[serde(default)]",
        ),
        (
            &schema::<aliased::Command>(),
            &second,
            true,
            "`Command::Put.urgency` is new: it must not be another name",
        ),
        (
            &schema::<wider::Command>(),
            &second,
            true,
            "`Command::Put.priority` has changed its type (from u8 to u16)",
        ),
        (&Schema { has_sessions: true, ..first.clone() }, &first, false, "sessions are new"),
    ] {
        let error = new.check_extends(old, is_higher).expect_err(text);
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
    assert_eq!(everywhere!(v2, v2::Job { id: 7, priority: 1 }).each_ref().map(for_first), [None, None, None]);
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
    assert_opaque(&(Checked::<false>("#fff".into()), job()), "Command.1");
    restrict_to::<Adjacent, _>(&Adjacent::Nothing, None).expect("it has no opaque value");
    assert_incompatible::<v2::Job, Either>("from struct to dynamic");
}

/// Writes a command for a release of level 1, which must be able to decode the result.
fn restrict_to<Old: Codec, New: Codec>(command: &New, declared_by: Option<u8>) -> std::io::Result<()> {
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
    let error = restrict_to::<old::Command, _>(&new::Command::Put(new::Job::default()), None).unwrap_err();
    assert_eq!(error.to_string(), "`Command::Put.tags` is skipped, but required");
}

/// A string with a check: a date, or else a format for which the tracer has no sample.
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
    let error = schema::<New>().check_extends(&schema::<Old>(), true).expect_err(text);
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
    assert_incompatible::<old::Command, new::Command>("priority` is new: it needs #[serde(default)]");
}

#[test]
fn an_alias_is_traced_without_a_sample_of_its_field() {
    release!(old { color: Checked<false> } {});
    release!(new { #[serde(default, alias = "color")] tint: Checked<false> } {});
    assert_incompatible::<old::Command, new::Command>("tint` is new: it must not be another name");
}

#[test]
fn schema_decoding_is_all_or_nothing() {
    let (schema, mut bytes) = (schema::<aliased::Command>(), Vec::new());
    schema.encode(&mut bytes);
    assert_eq!(Schema::decode(&mut &bytes[..]), Some(schema));
    assert!((0..bytes.len()).all(|length| Schema::decode(&mut &bytes[..length]).is_none()));
}

proptest! {
    #[test]
    fn a_damaged_schema_causes_no_panic(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let (mut bytes, mut command) = (Vec::new(), Vec::new());
        schema::<v1::Command>().encode(&mut bytes);
        *at.get_mut(&mut bytes) = byte;
        v2::Command::Batch(vec![v2::Command::Put(v2::Job::default())]).encode(&mut command).expect("it can be encoded");
        if let Some(damaged) = Schema::decode(&mut &bytes[..]) {
            let _ = schema::<v2::Command>().check_extends(&damaged, true);
            let _ = v2::Command::restrict(&command.into(), &damaged.command, None);
        }
    }
}
