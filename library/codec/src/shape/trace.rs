//! Finds the [`Shape`] of a type by running its `Deserialize` against a deserializer that records
//! the type's requests instead of reading input.
//!
//! Each run follows one path into the type and stops at its end, so few sample values are needed:
//! only for the leading elements of tuples, and the required fields of structs. In contrast,
//! `serde-reflection` needs a valid sample of every type that validates its input. Unreachable
//! types are marked as opaque, as are tagged, untagged and flattened types, and strings and
//! integers that reject the samples.

use serde::de::DeserializeOwned;

use super::probe::{Probe, Question, Stop};
use super::samples::{Samples, TEXTS};
use super::{CHECKED, DYNAMIC, MAX_DEPTH, STRING_OF, Shape, UNTRACED};

/// The approximate maximum size of a type's description (`Shape`), in bytes. Nested types beyond
/// the limit are not described. The schema must fit into the header of a checkpoint.
const MAX_BYTES: usize = 48 << 10;

const INTEGERS: [&str; 10] = ["i8", "i16", "i32", "i64", "i128", "u8", "u16", "u32", "u64", "u128"];

/// Discovers the structure of `T` by running its `Deserialize` implementation.
pub(crate) fn shape_of<T: DeserializeOwned>() -> Shape {
    let run: &dyn Fn(Probe<'_>) -> Option<Stop> = &|probe| T::deserialize(probe).err();
    Tracer { run, path: Vec::new(), types: Vec::new(), bytes_left: MAX_BYTES }.shape()
}

struct Tracer<'a> {
    run: &'a dyn Fn(Probe<'_>) -> Option<Stop>,
    /// The path from the outermost type to the one that is being traced. Each number is the
    /// position of a field, variant or element within the type that encloses it.
    path: Vec<usize>,
    /// The Rust type names of the types that enclose the one being traced, used to detect recursive
    /// types.
    types: Vec<Option<&'static str>>,
    bytes_left: usize,
}

impl Tracer<'_> {
    /// Evaluates a question about the nested type at `self.path`, by running the outermost type's
    /// `Deserialize`. Repeats the run with other sample strings until the types accept them, or no
    /// sample is left.
    fn ask(&self, question: Question<'_>) -> Option<Stop> {
        let samples = Samples::default();
        loop {
            match (self.run)(Probe::new(&self.path, question, &samples)) {
                Some(Stop::Failed) if samples.replace_last() => {}
                stop => return stop,
            }
        }
    }

    fn shape(&mut self) -> Shape {
        let Some(Stop::Found { kind, rust_type, children }) = self.ask(Question::Kind) else {
            return leaf(UNTRACED);
        };
        if let Some(above) =
            self.types.iter().rev().position(|other| other.is_some() && *other == rust_type)
        {
            return Shape { kind: format!("^{}", above + 1), ..Shape::default() };
        }
        if kind == "string" {
            let kind = self.string_kind();
            self.bytes_left = self.bytes_left.saturating_sub(kind.len());
            return leaf(if self.bytes_left > 0 { &kind } else { UNTRACED });
        }
        // An enum that is written as a number, for example with `serde_repr`.
        if INTEGERS.contains(&kind) && !self.accepts(Question::Integer) {
            return leaf(&format!("{CHECKED} {kind}"));
        }
        let bytes: usize = children.iter().map(|name| name.len() + 16).sum();
        if self.path.len() == MAX_DEPTH
            || bytes > self.bytes_left
            || children.iter().any(|name| name.len() > 255)
        {
            return leaf(UNTRACED);
        }
        self.bytes_left -= bytes;
        self.types.push(rust_type);
        let mut children: Vec<Shape> = (children.into_iter().enumerate())
            .map(|(position, name)| {
                self.path.push(position);
                let shape = self.shape();
                self.path.pop();
                Shape { name, ..shape }
            })
            .collect();
        self.types.pop();
        // A struct with a flattened field requests a map whose keys are identifiers.
        if kind == "map" && children[0].kind == "identifier" {
            return leaf(DYNAMIC);
        }
        if kind == "struct" {
            self.examine(&mut children);
        }
        if matches!(kind, "struct" | "enum") {
            children.sort_by(|first, second| first.name.cmp(&second.name));
        }
        Shape { kind: kind.to_owned(), children, ..Shape::default() }
    }

    fn accepts(&self, question: Question<'_>) -> bool {
        matches!(self.ask(question), None | Some(Stop::Accepted))
    }

    /// Returns the `Shape::kind` of a string type, which names the formats that the type accepts.
    /// The formats matter because an older release that expects, say, an IPv4 address cannot read
    /// another format.
    fn string_kind(&self) -> String {
        let mut formats = TEXTS.to_vec();
        formats.retain(|&(_, text)| self.accepts(Question::Text(text)));
        let names: Vec<&str> = formats.iter().map(|&(name, _)| name).collect();
        match names.len() {
            0 => format!("{CHECKED} string"),
            count if count == TEXTS.len() => "string".to_owned(),
            _ => format!("{STRING_OF}{}", names.join("/")),
        }
    }

    /// Determines which fields of a struct are required, by deserializing the struct from subsets
    /// of its fields, and which fields are converted or have aliases.
    fn examine(&self, fields: &mut [Shape]) {
        let mut required = Vec::new();
        while let Some(Stop::Missing(name)) = self.ask(Question::Missing(&required))
            && let Some(at) =
                fields.iter().position(|field| field.name == name && !field.is_required)
        {
            fields[at].is_required = true;
            required.push(at);
        }
        for (at, field) in fields.iter_mut().enumerate().filter(|(_, field)| !field.is_required) {
            if let Some(Stop::FieldType(name)) = self.ask(Question::FieldType(at)) {
                // Derived code reads a field with `deserialize_with` through a type of this name.
                field.is_converted = name.contains("__DeserializeWith")
                    || field.kind == "option" && !name.starts_with("core::option::Option<");
            }
        }
        // Serde lists the aliases of a field next to each other.
        let identify = |at| match self.ask(Question::Identity(at)) {
            Some(Stop::Identity(identity)) => Some(identity),
            _ => None,
        };
        let identities: Vec<_> = (0..fields.len()).map(identify).collect();
        for at in 1..fields.len() {
            if identities[at].is_some() && identities[at] == identities[at - 1] {
                (fields[at - 1].has_alias, fields[at].has_alias) = (true, true);
            }
        }
    }
}

fn leaf(kind: &str) -> Shape {
    Shape { kind: kind.to_owned(), ..Shape::default() }
}
