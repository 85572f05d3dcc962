//! YAML as etcd reads it (`sigs.k8s.io/yaml`): version 1.1, in which `yes` is a boolean and `010`
//! is eight. Only the first document is read, merge keys are supported, and the last of repeated
//! keys wins.
//!
//! `yaml_rust2` only parses the syntax, because it would resolve scalars by the rules of YAML 1.2.

use std::collections::BTreeMap;
use std::rc::Rc;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

use super::go;

/// The maximum nesting depth, with aliases expanded.
const MAX_DEPTH: usize = 64;

/// A YAML node. Aliases share the contents of their node, so they cannot inflate a small document
/// in memory.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Value {
    Null,
    Bool(bool),
    Integer(i128),
    Float(f64),
    Text(Rc<str>),
    List(Rc<[Value]>),
    Map(Rc<BTreeMap<String, Value>>),
}

/// Parses the first YAML document in `text`.
pub(super) fn parse(text: &str) -> Result<Value, String> {
    let parser = Parser::new_from_str(text);
    let mut loader = Loader { parser, anchors: BTreeMap::new(), deepest: 0 };
    Ok(loader.node(0)?.unwrap_or(Value::Null))
}

struct Loader<'a> {
    parser: Parser<std::str::Chars<'a>>,
    /// The anchored nodes by anchor id, each with the depth of the nesting inside it.
    anchors: BTreeMap<usize, (Value, usize)>,
    /// The greatest depth reached so far within the current node, counted from the document's root.
    deepest: usize,
}

impl Loader<'_> {
    /// Parses the next node, which is at `depth`. Returns `None` at the end of a collection or
    /// document.
    fn node(&mut self, depth: usize) -> Result<Option<Value>, String> {
        let outer = std::mem::replace(&mut self.deepest, depth);
        let too_deep = || Err("it is nested too deeply".to_owned());
        if depth > MAX_DEPTH {
            return too_deep();
        }
        let (value, anchor) = match self.parser.next_token().map_err(|error| error.to_string())?.0 {
            Event::StreamStart | Event::DocumentStart | Event::Nothing => (self.node(depth)?, 0),
            Event::StreamEnd | Event::DocumentEnd | Event::SequenceEnd | Event::MappingEnd => {
                (None, 0)
            }
            Event::Alias(anchor) => {
                let (value, height) =
                    self.anchors.get(&anchor).ok_or("an anchor contains itself")?;
                self.deepest += height;
                (Some(value.clone()), 0)
            }
            Event::Scalar(text, style, anchor, tag) => {
                let is_text = tag.map_or(style != TScalarStyle::Plain, |tag| {
                    !["bool", "int", "float", "null"].contains(&&*tag.suffix)
                });
                (Some(if is_text { Value::Text(text.into()) } else { resolve(&text) }), anchor)
            }
            Event::SequenceStart(anchor, _) => {
                let items = std::iter::from_fn(|| self.node(depth + 1).transpose());
                (Some(Value::List(items.collect::<Result<_, _>>()?)), anchor)
            }
            Event::MappingStart(anchor, _) => (Some(self.mapping(depth + 1)?), anchor),
        };
        if self.deepest > MAX_DEPTH {
            return too_deep();
        }
        if anchor != 0
            && let Some(value) = &value
        {
            self.anchors.insert(anchor, (value.clone(), self.deepest - depth));
        }
        self.deepest = self.deepest.max(outer);
        Ok(value)
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, String> {
        let mut map = BTreeMap::new();
        while let Some(key) = self.node(depth)? {
            let key = key.text().ok_or("a key is not a scalar")?;
            let value = self.node(depth)?.unwrap_or(Value::Null);
            if key != "<<" {
                map.insert(key, value);
                continue;
            }
            let sources = if let Value::List(sources) = value { sources } else { [value].into() };
            // If several merged mappings have a key, the first one wins.
            for source in sources.iter().rev() {
                let Value::Map(source) = source else {
                    return Err("`<<` needs a mapping".to_owned());
                };
                map.extend(source.iter().map(|(key, value)| (key.clone(), value.clone())));
            }
        }
        Ok(Value::Map(map.into()))
    }
}

/// Resolves an unquoted scalar to null, a boolean, a number or a string, by the rules of YAML 1.1.
fn resolve(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            return Value::Bool(true);
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            return Value::Bool(false);
        }
        _ => {}
    }
    let digits = text.replace('_', "");
    let is_numeric =
        text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first));
    let integer = || {
        go::signed(&digits).map(i128::from).or_else(|| go::unsigned(&digits, 64).map(i128::from))
    };
    let float = || digits.parse().ok().filter(|number: &f64| number.is_finite());
    let number =
        is_numeric.then(|| integer().map(Value::Integer).or_else(|| float().map(Value::Float)));
    number.flatten().unwrap_or_else(|| Value::Text(text.into()))
}

impl Value {
    /// Converts a scalar to a string, as etcd does where it expects one. Returns `None` for null
    /// and for collections.
    pub(super) fn text(&self) -> Option<String> {
        match self {
            Value::Text(text) => Some(text.to_string()),
            Value::Bool(value) => Some(value.to_string()),
            Value::Integer(number) => Some(number.to_string()),
            Value::Float(number) => Some(go::shortest(*number as f32)),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_are_those_of_yaml_1_1() {
        for (text, value) in [
            ("yes", Value::Bool(true)),
            ("Off", Value::Bool(false)),
            ("'yes'", Value::Text("yes".into())),
            ("!!str 1", Value::Text("1".into())),
            ("010", Value::Integer(8)),
            ("0x_10", Value::Integer(16)),
            ("1_000", Value::Integer(1000)),
            ("4.294967296e+09", Value::Float(4_294_967_296.0)),
            ("1.2.3", Value::Text("1.2.3".into())),
            ("-inf", Value::Text("-inf".into())),
            ("# nothing", Value::Null),
            ("1\n---\n[", Value::Integer(1)),
        ] {
            assert_eq!(parse(text), Ok(value), "{text}");
        }
    }

    #[test]
    fn mappings_are_merged_and_later_keys_win() {
        let merged = parse("a: &a {x: 1, z: 1}\nb: {<<: [*a, {x: 2, w: 2}], z: 3, z: 4}");
        assert_eq!(merged, parse("a: {x: 1, z: 1}\nb: {w: 2, x: 1, z: 4}"));
    }

    #[test]
    fn nesting_is_limited_also_through_aliases() {
        let chain = |length| {
            (1..length)
                .fold("- &a0 0".to_owned(), |text, at| text + &format!("\n- &a{at} [*a{}]", at - 1))
        };
        assert!(parse(&chain(MAX_DEPTH - 2)).is_ok());
        assert!(parse(&chain(MAX_DEPTH + 2)).is_err());
        assert!(parse(&("[".repeat(MAX_DEPTH + 2) + &"]".repeat(MAX_DEPTH + 2))).is_err());
    }
}
