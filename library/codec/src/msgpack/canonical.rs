//! The canonical form of a value, which is the same in every process and in every release.
//!
//! Two things vary in the usual encoding: the order of a hash table, and the fields that a later
//! release adds with a default. So the canonical form sorts maps and hash sets, and leaves out each
//! field that has its default. Serde does not reveal defaults. As a trial, the value is therefore
//! decoded without a field, once for each field of its types.

use std::collections::BTreeMap;
use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::MAX_DEPTH;
use super::decoder::Input;
use super::encoder::Output;
use super::items::Canonical;

/// Returns the canonical form of a value.
pub(crate) fn write<T: Serialize + DeserializeOwned>(value: &T) -> io::Result<Vec<u8>> {
    let (bytes, Canonical { fields, .. }) = encode(value, Canonical::default())?;
    let mut defaults = BTreeMap::new();
    for field in fields {
        let trial = Some((field.clone(), true));
        let (without, _) = encode(value, Canonical { trial, ..Canonical::default() })?;
        let Ok(decoded) = T::deserialize(&mut Input::new(&without, MAX_DEPTH)) else { continue };
        let trial = Some((field.clone(), false));
        let (_, found) = encode(&decoded, Canonical { defaults, trial, ..Canonical::default() })?;
        defaults = found.defaults;
        defaults.extend(found.observed.map(|default| (field, default)));
    }
    if defaults.is_empty() {
        return Ok(bytes);
    }
    Ok(encode(value, Canonical { defaults, ..Canonical::default() })?.0)
}

fn encode(value: &impl Serialize, canonical: Canonical) -> io::Result<(Vec<u8>, Canonical)> {
    let canonical = Some(Box::new(canonical));
    let output = Output { canonical, ..Output::new(MAX_DEPTH) }.encode(value)?;
    Ok((output.bytes, *output.canonical.unwrap_or_default()))
}

#[cfg(test)]
#[expect(clippy::disallowed_types, reason = "embedders use hash tables")]
mod tests {
    use std::collections::{HashMap, HashSet};

    use serde::Deserialize;

    use super::*;

    #[expect(clippy::needless_pass_by_value, reason = "the callers have temporaries")]
    fn canonical<T: Serialize + DeserializeOwned>(value: T) -> Vec<u8> {
        write(&value).expect("it can be encoded")
    }

    #[derive(Serialize, Deserialize, Default)]
    enum Priority {
        Low,
        #[default]
        Normal,
    }

    #[derive(Serialize, Deserialize, Default)]
    struct Options {
        #[serde(default)]
        priority: Priority,
    }

    fn thousand() -> u32 {
        1_000
    }

    /// Defines two releases of an enum with these attributes, and tests them.
    macro_rules! releases {
        ($test:ident $(#[$outer:meta])* : $(#[$options:meta])*) => {
            #[test]
            fn $test() {
                #[derive(Serialize, Deserialize)]
                $(#[$outer])*
                enum Old {
                    Add { amount: u32 },
                }
                #[derive(Serialize, Deserialize)]
                $(#[$outer])*
                enum New {
                    Add {
                        #[serde(default = "thousand")]
                        limit: u32,
                        amount: u32,
                        $(#[$options])*
                        options: Options,
                    },
                }
                let new = |amount, limit, priority| {
                    canonical(vec![New::Add { amount, limit, options: Options { priority } }])
                };
                let old = canonical(vec![Old::Add { amount: 0 }]);
                assert_eq!(new(0, 1_000, Priority::Normal), old);
                assert_ne!(new(1, 1_000, Priority::Normal), old);
                assert_ne!(new(0, 0, Priority::Normal), old);
                assert_ne!(new(0, 1_000, Priority::Low), old);
            }
        };
    }

    releases!(a_new_field_counts_only_without_its_default: #[serde(default)]);
    releases!(so_does_one_of_a_tagged_enum #[serde(tag = "type")]: #[serde(default)]);
    releases!(so_does_one_beside_a_tag #[serde(tag = "t", content = "c")]: #[serde(default)]);
    releases!(so_does_one_of_an_untagged_enum #[serde(untagged)]: #[serde(default)]);
    releases!(so_does_a_flattened_field #[serde(tag = "type")]: #[serde(flatten)]);

    #[test]
    fn the_order_of_hash_tables_is_ignored_but_not_that_of_lists() {
        let tables = || {
            let set: HashSet<u32> = (0..50).collect();
            canonical((0..50).map(|key| (key.to_string(), set.clone())).collect::<HashMap<_, _>>())
        };
        assert_eq!(tables(), tables());
        assert_ne!(canonical(vec![1, 2]), canonical(vec![2, 1]));
        assert_ne!(
            canonical(HashMap::from([("a".to_owned(), 0)])),
            canonical(HashMap::<String, u8>::new())
        );
    }
}
