//! Shows an encoded value to an operator, in a notation like JSON.

use std::fmt::Write;

use super::MAX_DEPTH;
use super::token::Token;

/// Returns `None` unless `bytes` are exactly one value.
pub(crate) fn describe(mut bytes: &[u8]) -> Option<String> {
    let mut text = String::new();
    write_value(&mut bytes, MAX_DEPTH, &mut text)?;
    bytes.is_empty().then_some(text)
}

fn write_value(input: &mut &[u8], max_depth: usize, out: &mut String) -> Option<()> {
    let token = Token::read(input)?;
    let written = match token {
        Token::Nil { .. } => write!(out, "null"),
        Token::Bool(value) => write!(out, "{value}"),
        Token::Unsigned(number) => write!(out, "{number}"),
        Token::Negative(number) => write!(out, "{number}"),
        Token::F32(number) => write!(out, "{number:?}"),
        Token::F64(number) => write!(out, "{number:?}"),
        Token::Str(text) => write!(out, "{text:?}"),
        Token::Bytes(bytes) => write!(out, "b\"{}\"", bytes.escape_ascii()),
        Token::Array(_) | Token::Map(_) => {
            let is_map = matches!(token, Token::Map(_));
            out.push(if is_map { '{' } else { '[' });
            for position in 0..token.children() {
                if position > 0 {
                    out.push_str(if is_map && position % 2 == 1 { ": " } else { ", " });
                }
                write_value(input, max_depth.checked_sub(1)?, out)?;
            }
            out.write_char(if is_map { '}' } else { ']' })
        }
    };
    written.ok()
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use crate::Codec;

    #[derive(Serialize, Deserialize)]
    enum Command {
        Search { text: String, limits: (i8, Option<f64>) },
    }

    #[test]
    fn a_command_is_shown_with_its_names_and_without_control_characters() {
        let mut bytes = Vec::new();
        let command = Command::Search { text: "o'brien\x1b".into(), limits: (-1, None) };
        command.encode(&mut bytes).unwrap();
        let expected = r#"{"Search": {"text": "o'brien\u{1b}", "limits": [-1, null]}}"#;
        assert_eq!(Command::describe(&bytes), expected);
        assert_eq!(Command::describe(b"\x92\x1b"), r"\x92\x1b");
    }
}
