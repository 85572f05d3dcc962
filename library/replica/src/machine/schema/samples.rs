//! Sample strings for the tracer, which has to get past types that check their text.

use std::cell::{Cell, RefCell};

/// The name and a sample of each usual format. The names are a part of the schema.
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

/// The strings of one run, which is repeated with another string in place of a refused one.
#[derive(Default)]
pub(super) struct Samples {
    /// A position in [`TEXTS`] for each string, in the order of the requests.
    choices: RefCell<Vec<usize>>,
    /// The number of strings that this attempt has requested.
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

    /// Prepares the next attempt. Returns false if no other text is left for the last string.
    pub(super) fn replace_last(&self) -> bool {
        let Some(position) = self.taken.take().checked_sub(1) else { return false };
        let choice = &mut self.choices.borrow_mut()[position];
        *choice += 1;
        *choice < TEXTS.len()
    }
}
