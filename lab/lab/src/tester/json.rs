//! Short labels for the commands in a tested program's log, which may be any JSON.

use serde_json::Value;

use super::limits::clip;

/// The maximum length of a label, in characters.
const MAX_LABEL: usize = 60;
/// The size above which a text is not parsed, in bytes.
const MAX_PARSED_BYTES: usize = 16 << 10;

/// Parses `json`, unless it is very long or too deeply nested.
pub(super) fn parse(json: &str) -> Option<Value> {
    (json.len() <= MAX_PARSED_BYTES).then(|| serde_json::from_str(json).ok())?
}

/// Returns the label of a command: `a=1` if it contains a client's write, likewise for the other
/// requests, and otherwise its values without punctuation.
pub(super) fn label(command: &str) -> String {
    let text = match parse(command) {
        Some(Value::Null) => "no-op".to_owned(),
        Some(value) => request_in(&value).unwrap_or_else(|| words(&value)),
        None => return clip(command, MAX_LABEL),
    };
    clip(&text, MAX_LABEL)
}

/// Finds a client's request at any depth, because many programs wrap it with the client's address.
fn request_in(value: &Value) -> Option<String> {
    let fields = match value {
        Value::Object(fields) => fields,
        Value::Array(items) => return items.iter().find_map(request_in),
        Value::String(text) if text.starts_with('{') => return request_in(&parse(text)?),
        _ => return None,
    };
    let field = |name: &str| {
        let found = fields.iter().find(|(key, it)| key.eq_ignore_ascii_case(name) && !it.is_null());
        found.map(|(_, value)| words(value))
    };
    let Some(key) = field("key").filter(|key| !key.is_empty()) else {
        return fields.values().find_map(request_in);
    };
    // A typed language may write all fields for each operation, so the operation's name decides.
    let is = |operation: &str| fields.values().any(|value| value == operation);
    Some(match (field("value"), field("from").zip(field("to"))) {
        (_, Some((from, to))) if !is("read") && !is("write") => format!("{key}:{from}→{to}"),
        (Some(value), _) if !is("read") => format!("{key}={value}"),
        _ => format!("{key}?"),
    })
}

fn words(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(words).collect::<Vec<_>>().join(" "),
        Value::Object(fields) => fields.values().map(words).collect::<Vec<_>>().join(" "),
        _ => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_recognized_in_any_wrapping() {
        for (command, expected) in [
            (r#"{"type":"write","key":"a","value":1}"#, "a=1"),
            (r#"["c1",{"body":{"key":"a","from":1,"to":2}}]"#, "a:1→2"),
            (r#"{"Op":"read","Key":"a","Value":0,"From":0,"To":0}"#, "a?"),
            (r#""{\"key\":\"b\",\"value\":2}""#, "b=2"),
            (r#"["set","a",1]"#, "set a 1"),
            ("null", "no-op"),
        ] {
            assert_eq!(label(command), expected);
        }
    }
}
