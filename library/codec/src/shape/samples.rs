//! Sample strings that are fed to a type's `Deserialize` to discover its structure. Several formats
//! are needed, because some types validate their text.

use std::cell::{Cell, RefCell};

/// The name and a sample of each common string format. The names become part of the schema.
pub(super) const TEXTS: [(&str, &str); 12] = [
    ("number", "1"),
    ("word", "a"),
    ("timestamp", "2001-01-01T01:01:01Z"),
    ("datetime", "2001-01-01T01:01:01"),
    ("date", "2001-01-01"),
    ("time", "01:01:01"),
    ("UUID", "01010101-0101-4101-8101-010101010101"),
    ("URL", "http://a/"),
    ("IPv4", "1.1.1.1"),
    ("IPv4:port", "1.1.1.1:1"),
    ("IPv6", "::1"),
    ("IPv6:port", "[::1]:1"),
];

/// The sample strings that are fed to a type's `Deserialize` to discover its structure. If the type
/// rejects a sample, deserialization is repeated with the next sample in its place.
#[derive(Default)]
pub(super) struct Samples {
    /// The position in [`TEXTS`] of the sample for each string, in the order that the strings are
    /// requested.
    choices: RefCell<Vec<usize>>,
    /// The number of strings that the current run of `Deserialize` has requested.
    taken: Cell<usize>,
}

impl Samples {
    pub(super) fn next_text(&self) -> &'static str {
        let position = self.taken.get();
        self.taken.set(position + 1);
        let mut choices = self.choices.borrow_mut();
        if position == choices.len() {
            choices.push(0);
        }
        TEXTS[choices[position]].1
    }

    /// Prepares another run of `Deserialize`, in which the last requested string is replaced with
    /// the next sample. Returns false if no sample is left, or no string was requested.
    pub(super) fn replace_last(&self) -> bool {
        let Some(position) = self.taken.take().checked_sub(1) else { return false };
        let choice = &mut self.choices.borrow_mut()[position];
        *choice += 1;
        *choice < TEXTS.len()
    }
}
