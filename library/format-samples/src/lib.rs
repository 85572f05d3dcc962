//! Makes a test fail if the bytes of a format change while its version does not.
//!
//! The test of a format encodes values that use all its features, and passes the bytes to
//! [`assert_unchanged`]. A format can also grow without changing any old bytes. The values
//! therefore name every field of a struct, and come from [`each_variant`] for an enum: after an
//! addition the test does not compile until its sample includes that addition.
//!
//! This crate knows none of the formats.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

use std::fmt::Display;
use std::path::Path;
use std::{env, fs};

/// The version of a format that has no version number. Such a format must get one before it can
/// change.
pub const UNVERSIONED: &str = "unversioned";

/// The environment variable that allows a test to create a missing sample.
const RECORD: &str = "RECORD_SAMPLES";

/// Asserts that `parts` are the bytes in the file `samples/NAME.VERSION`, which has one line for
/// each part.
///
/// With `RECORD_SAMPLES=1`, a missing file is created. An existing file is never replaced.
#[track_caller]
pub fn assert_unchanged(
    name: &str,
    version: impl Display,
    parts: impl IntoIterator<Item = impl AsRef<[u8]>>,
) {
    let lines: Vec<String> =
        parts.into_iter().map(|part| format!("\"{}\"", part.as_ref().escape_ascii())).collect();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("samples/{name}.{version}"));
    if env::var_os(RECORD).is_some() && !path.exists() {
        fs::write(&path, lines.join("\n") + "\n").expect("the sample is written");
    }
    let file = path.display();
    let stored = fs::read_to_string(&path).unwrap_or_else(|error| {
        panic!("cannot read {file}: {error}. Record the sample of a new version with {RECORD}=1")
    });
    let stored: Vec<&str> = stored.lines().collect();
    for at in 0..lines.len().max(stored.len()) {
        let new = lines.get(at).map_or("", String::as_str);
        let old = stored.get(at).copied().unwrap_or_default();
        let same = new.bytes().zip(old.bytes()).take_while(|(new, old)| new == old).count();
        assert!(
            new == old,
            "the format `{name}` has changed, but its version has not. See \"Change a stored \
             format\" in CONTRIBUTING.md.\nFrom {file}:{}:{}\n stored: {:.60}\nwritten: {:.60}",
            at + 1,
            same + 1,
            &old[same..],
            &new[same..],
        );
    }
}

/// Returns a vector of values of an enum, from arms of the form `PATTERN => VALUE`. Compiles only
/// if the patterns cover the enum, and panics if a value does not match its pattern.
#[macro_export]
macro_rules! each_variant {
    ($($pattern:pat => $value:expr),+ $(,)?) => {{
        let values = vec![$({
            let value = $value;
            assert!(matches!(value, $pattern), "a value is not {}", stringify!($pattern));
            value
        }),+];
        #[allow(unreachable_patterns, clippy::match_same_arms)]
        match values[0] {
            $($pattern => {})+
        }
        values
    }};
}
