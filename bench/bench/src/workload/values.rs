//! The values that a load writes, and their sizes.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use fastrand::Rng;

/// The maximum size of a value. By default, etcd and Tenure reject requests of more than 1.5 MiB.
const MAX_BYTES: usize = 1_572_000;

/// A range of value sizes in bytes, from which sizes are drawn uniformly. Parsed from one size
/// (`256`) or a range (`64-4096`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sizes {
    pub(crate) min: usize,
    pub(crate) max: usize,
}

impl From<usize> for Sizes {
    fn from(bytes: usize) -> Sizes {
        Sizes { min: bytes, max: bytes }
    }
}

impl FromStr for Sizes {
    type Err = String;

    fn from_str(text: &str) -> Result<Sizes, String> {
        let (least, most) = text.split_once('-').unwrap_or((text, text));
        let number =
            |text: &str| text.parse::<usize>().map_err(|_| format!("'{text}' is not a valid size"));
        let least = number(least)?;
        let most = number(most)?;
        if least > most {
            return Err(format!("{least} is more than {most}"));
        }
        if most > MAX_BYTES {
            return Err(format!("a value has at most {MAX_BYTES} bytes"));
        }
        Ok(Sizes { min: least, max: most })
    }
}

impl fmt::Display for Sizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            write!(f, "{}", self.min)
        } else {
            write!(f, "{}-{}", self.min, self.max)
        }
    }
}

/// A generator of random values with the configured sizes. All values are slices of one buffer that
/// the clients share, so that many clients and large values need little memory.
#[derive(Clone, Debug)]
pub(crate) struct Values {
    pub(crate) sizes: Sizes,
    buffer: Bytes,
}

impl Values {
    pub(crate) fn new(sizes: Sizes) -> Values {
        // Slices of a large random buffer are incompressible, even with a dictionary of other
        // values.
        let mut buffer = vec![0; (1024 * sizes.max).min(16 << 20)];
        Rng::with_seed(0).fill(&mut buffer);
        Values { sizes, buffer: buffer.into() }
    }

    pub(crate) fn next(&self, random: &mut Rng) -> Bytes {
        let len = random.usize(self.sizes.min..=self.sizes.max);
        let start = random.usize(..=self.buffer.len() - len);
        self.buffer.slice(start..start + len)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn sizes_parse_as_a_number_or_a_range() {
        assert_eq!("256".parse(), Ok(Sizes::from(256)));
        assert_eq!("64-4096".parse(), Ok(Sizes { min: 64, max: 4096 }));
        for (text, error) in [
            ("", "'' is not a valid size"),
            ("1-x", "'x' is not a valid size"),
            ("2-1", "2 is more than 1"),
            ("1-1572001", "a value has at most 1572000 bytes"),
        ] {
            assert_eq!(text.parse::<Sizes>(), Err(error.to_owned()));
        }
        assert_eq!(Sizes { min: 1, max: 2 }.to_string(), "1-2");
        assert_eq!(Sizes::from(7).to_string(), "7");
    }

    #[test]
    fn values_have_all_sizes_of_the_range_and_no_others() {
        let mut random = Rng::with_seed(0);
        let values = Values::new(Sizes { min: 3, max: 6 });
        let sizes: BTreeSet<usize> = (0..200).map(|_| values.next(&mut random).len()).collect();
        assert_eq!(sizes, BTreeSet::from([3, 4, 5, 6]));
    }
}
