//! The release of a ZooKeeper server, which decides its defaults and the settings that it reads.

use std::fmt;
use std::str::FromStr;

/// A release of ZooKeeper, from 3.4 to 3.10.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Version {
    minor: u8,
    patch: u8,
}

impl Version {
    /// Whether this release has a change. `firsts` lists the minor and the patch number of the
    /// first release with that change in each branch, in order. All later branches have it too.
    pub(super) fn has(self, firsts: &[(u8, u8)]) -> bool {
        firsts.last().is_some_and(|&(minor, _)| self.minor > minor)
            || firsts.iter().any(|&(minor, patch)| self.minor == minor && self.patch >= patch)
    }
}

impl FromStr for Version {
    type Err = String;

    /// Parses a version such as `3.8.4`. Whatever follows the third number is ignored.
    fn from_str(text: &str) -> Result<Version, String> {
        let mut numbers = text.split(['.', '-', ',']).map(|number| number.parse().ok());
        match [(); 3].map(|()| numbers.next().flatten()) {
            [Some(3), Some(minor @ 4..=10), Some(patch)] => Ok(Version { minor, patch }),
            _ => Err(format!("expected a release of 3.4 to 3.10, such as 3.8.4, and found {text}")),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "3.{}.{}", self.minor, self.patch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_begins_at_another_patch_in_each_branch() {
        let has = |text: &str| text.parse().map(|it: Version| it.has(&[(8, 6), (9, 5)]));
        for text in ["3.8.6", "3.9.5-beta", "3.10.0-0a1b, built on"] {
            assert_eq!(has(text), Ok(true), "{text}");
        }
        for text in ["3.7.9", "3.8.5", "3.9.4"] {
            assert_eq!(has(text), Ok(false), "{text}");
        }
        assert!(["3.8", "3.3.6", "3.11.0", "4.4.0"].iter().all(|text| has(text).is_err()));
    }
}
