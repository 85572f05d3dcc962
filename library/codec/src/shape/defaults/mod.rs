//! Finds the defaults of optional fields, and whether they are skipped when they are written.
//!
//! The meaning of a skipped field depends on the reader's default, so all releases must agree on
//! that default. Serde never reveals a skipped value. The tracer therefore decodes a minimal value
//! of the whole type without the field, and encodes it again. It repeats this with usual values in
//! the field, until one gives the same result.
//!
//! A default remains unknown if no minimal value can be built around it, for example because a
//! required field next to it is a tagged enum.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::samples::TEXTS;
use super::{FieldDefault, Shape, ZERO};
use crate::msgpack::token::Token;
use crate::msgpack::{self, COMMAND_DEPTH, SKIPPED, skip};

const NIL: Token<'_> = Token::Nil { somes: 0 };
/// The checksum of a default that is taken to mean "absent", and so has no encoding.
const ABSENT: u32 = 0;

/// Adds the defaults of its fields to the shape of `T`.
pub(crate) fn with_defaults<T: Serialize + DeserializeOwned>(mut shape: Shape) -> Shape {
    let rewrite = &|bytes: &[u8]| {
        msgpack::write_with_skipped(&msgpack::read::<T>(bytes, COMMAND_DEPTH).ok()?).ok()
    };
    Tracer { rewrite, ancestors: Vec::new() }.trace(&mut shape, &Template::default());
    shape
}

/// An encoded value of the whole type, with a gap for one nested value.
#[derive(Clone, Default)]
struct Template {
    before: Vec<u8>,
    after: Vec<u8>,
    /// The path to the gap.
    path: Vec<Step>,
}

#[derive(Clone)]
enum Step {
    /// The value of a field, or the content of a variant.
    Name(String),
    /// An element of an array, or the key (0) or the value (1) of a map with one entry.
    Position(usize),
}

/// A function that decodes the whole type, and encodes it with its skipped fields marked.
type Rewrite<'a> = &'a dyn Fn(&[u8]) -> Option<Vec<u8>>;

struct Tracer<'a> {
    rewrite: Rewrite<'a>,
    /// The samples of the enclosing types, to which a recursive type refers.
    ancestors: Vec<Option<Vec<u8>>>,
}

impl Tracer<'_> {
    fn trace(&mut self, shape: &mut Shape, template: &Template) {
        let sample = self.sample(shape);
        self.ancestors.push(sample.clone());
        for position in 0..shape.children.len() {
            let Some(inner) = self.enter(shape, position, template) else { continue };
            let child = &mut shape.children[position];
            self.trace(child, &inner);
            if shape.kind == "struct"
                && !child.is_required
                && let Some(sample) = &sample
                && let Some(default) = self.observe(template, sample, &inner.path)
            {
                self.identify(child, &inner, &default);
            }
        }
        self.ancestors.pop();
    }

    /// Records the default of a field, which the type has written as `default`.
    fn identify(&self, field: &mut Shape, template: &Template, default: &[u8]) {
        let is_default = |candidate: &Vec<u8>| {
            self.observe(template, candidate, &template.path)
                .is_some_and(|it| is_alike(field, &it, default))
        };
        let checksum =
            candidates(field).into_iter().find(is_default).map(|it| checksum(field, &it));
        // The candidates do not cover the fields and variants of an opaque type.
        if checksum.is_none() && field.is_opaque() {
            return;
        }
        let is_skipped = default == encode(Token::Str(SKIPPED));
        let checksum = checksum.or((is_skipped && field.is_converted).then_some(ABSENT));
        field.default = Some(FieldDefault { checksum, is_skipped });
        if is_skipped {
            mark_skipped(field);
        }
    }

    /// Fills the gap with `value`, and returns the bytes that the type then writes at `path`.
    fn observe(&self, template: &Template, value: &[u8], path: &[Step]) -> Option<Vec<u8>> {
        let written = (self.rewrite)(&[&template.before, value, &template.after].concat())?;
        let found = path.iter().try_fold(&written[..], find)?;
        Some(found.to_vec())
    }

    /// Returns the template for a child of `shape`, with samples for the child's required siblings.
    fn enter(&mut self, shape: &Shape, position: usize, outer: &Template) -> Option<Template> {
        let name = &shape.children[position].name;
        let mut inner = outer.clone();
        match &*shape.kind {
            "option" => {}
            "struct" | "enum" => {
                let siblings =
                    shape.children.iter().filter(|it| it.is_required && it.name != *name);
                inner.before.extend(encode(Token::Map(siblings.clone().count() + 1)));
                for sibling in siblings {
                    inner.before.extend(entry(sibling, &self.sample(sibling)?));
                }
                inner.before.extend(encode(Token::Str(name)));
                inner.path.push(Step::Name(name.clone()));
            }
            kind => {
                let header =
                    if kind == "map" { Token::Map(1) } else { Token::Array(shape.children.len()) };
                inner.before.extend(encode(header));
                for sibling in &shape.children[..position] {
                    inner.before.extend(self.sample(sibling)?);
                }
                for sibling in shape.children[position + 1..].iter().rev() {
                    inner.after.splice(..0, self.sample(sibling)?);
                }
                inner.path.push(Step::Position(position));
            }
        }
        Some(inner)
    }

    /// Builds a minimal value that the type is likely to accept.
    fn sample(&mut self, shape: &Shape) -> Option<Vec<u8>> {
        if let Some(above) = shape.kind.strip_prefix('^') {
            return self.ancestors.iter().rev().nth(above.parse::<usize>().ok()? - 1)?.clone();
        }
        self.ancestors.push(None);
        let sample = match &*shape.kind {
            "struct" | "tuple" => compose(shape, |child| self.sample(child)),
            "enum" => unit_variants(shape).next().or_else(|| {
                shape.children.iter().find_map(|variant| {
                    Some([encode(Token::Map(1)), entry(variant, &self.sample(variant)?)].concat())
                })
            }),
            "string" | "char" => Some(encode(Token::Str("1"))),
            "bytes" => Some(encode(Token::Bytes(&[1; 16]))),
            "bool" | "sequence" | "map" | "option" | "unit" | super::DYNAMIC => zero(shape),
            _ => match shape.formats() {
                Some(formats) => TEXTS
                    .iter()
                    .find(|(name, _)| formats.contains(name))
                    .map(|(_, text)| encode(Token::Str(text))),
                None => Some(encode(Token::Unsigned(1))),
            },
        };
        self.ancestors.pop();
        sample
    }
}

fn checksum(shape: &Shape, candidate: &[u8]) -> u32 {
    if zero(shape).as_deref() == Some(candidate) {
        ZERO
    } else if shape.kind == "option" {
        checksum(&shape.children[0], candidate).wrapping_add(1)
    } else {
        crc32c::crc32c(candidate)
    }
}

/// Whether two encoded values are equal, apart from what may vary each time that a default is
/// built: the order of a hash table, and optional fields with an unusual default, such as the time.
fn is_alike(shape: &Shape, first: &[u8], second: &[u8]) -> bool {
    let has_children =
        |mut value: &[u8]| Token::read(&mut value).is_some_and(|it| it.children() > 0);
    if !has_children(first) || !has_children(second) {
        return first == second;
    }
    let is_alike_at = |child, step| match (find(first, &step), find(second, &step)) {
        (Some(first), Some(second)) => is_alike(child, first, second),
        (first, second) => first == second,
    };
    let children = shape.children.iter();
    match &*shape.kind {
        "option" => is_alike(&shape.children[0], first, second),
        "tuple" => children.enumerate().all(|(at, child)| is_alike_at(child, Step::Position(at))),
        "struct" => children
            .filter(|field| {
                field.is_required || field.default.is_some_and(|it| it.checksum.is_some())
            })
            .all(|field| is_alike_at(field, Step::Name(field.name.clone()))),
        _ => sorted_tokens(first) == sorted_tokens(second),
    }
}

fn sorted_tokens(mut value: &[u8]) -> Vec<Vec<u8>> {
    let mut tokens: Vec<_> = std::iter::from_fn(|| Token::read(&mut value)).map(encode).collect();
    tokens.sort_unstable();
    tokens
}

/// Marks a default as skipped, with the defaults of the fields that it consists of.
fn mark_skipped(shape: &mut Shape) {
    if let Some(default) = &mut shape.default {
        default.is_skipped = true;
    }
    if matches!(&*shape.kind, "struct" | "tuple") {
        shape.children.iter_mut().for_each(mark_skipped);
    }
}

/// Returns the usual defaults of a type. Their checksums are stored in schemas, so a change to this
/// list makes releases incompatible.
fn candidates(shape: &Shape) -> Vec<Vec<u8>> {
    match &*shape.kind {
        "struct" | "tuple" | "sequence" | "map" | "string" | "bytes" => {
            zero(shape).into_iter().collect()
        }
        "enum" => unit_variants(shape).collect(),
        "option" => [vec![encode(NIL)], candidates(&shape.children[0])].concat(),
        _ => [
            NIL,
            Token::Bool(false),
            Token::Bool(true),
            Token::Str(""),
            Token::Array(0),
            Token::Map(0),
        ]
        .into_iter()
        .chain((0..=255).chain([-1]).map(Token::integer))
        .map(encode)
        .collect(),
    }
}

/// Builds the value whose required parts are all zero, false or empty.
fn zero(shape: &Shape) -> Option<Vec<u8>> {
    Some(encode(match &*shape.kind {
        "struct" | "tuple" => return compose(shape, zero),
        "enum" => return None,
        "option" | "unit" | super::DYNAMIC => NIL,
        "bool" => Token::Bool(false),
        "string" => Token::Str(""),
        "bytes" => Token::Bytes(&[]),
        "sequence" => Token::Array(0),
        "map" => Token::Map(0),
        _ => Token::Unsigned(0),
    }))
}

/// Builds a tuple, or a struct with only its required fields.
fn compose(shape: &Shape, mut value: impl FnMut(&Shape) -> Option<Vec<u8>>) -> Option<Vec<u8>> {
    let is_tuple = shape.kind == "tuple";
    let children = shape.children.iter().filter(|child| is_tuple || child.is_required);
    let count = children.clone().count();
    let mut bytes = encode(if is_tuple { Token::Array(count) } else { Token::Map(count) });
    for child in children {
        bytes.extend(if is_tuple { value(child)? } else { entry(child, &value(child)?) });
    }
    Some(bytes)
}

fn unit_variants(shape: &Shape) -> impl Iterator<Item = Vec<u8>> {
    let variants = shape.children.iter().filter(|variant| variant.kind == "unit variant");
    variants.map(|variant| encode(Token::Str(&variant.name)))
}

fn entry(field: &Shape, value: &[u8]) -> Vec<u8> {
    [&encode(Token::Str(&field.name)), value].concat()
}

fn encode(token: Token<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    token.write(&mut bytes).expect("the size of a shape is limited");
    bytes
}

/// Returns a child of an encoded value. The children of a skipped value are skipped too.
fn find<'a>(value: &'a [u8], step: &Step) -> Option<&'a [u8]> {
    let mut rest = value;
    if Token::read(&mut rest)? == Token::Str(SKIPPED) {
        return Some(value);
    }
    match step {
        Step::Position(position) => {
            for _ in 0..*position {
                skip(&mut rest).ok()?;
            }
        }
        Step::Name(name) => {
            while Token::read(&mut rest)? != Token::Str(name) {
                skip(&mut rest).ok()?;
            }
        }
    }
    skip(&mut rest).ok()
}

#[cfg(test)]
mod tests;
