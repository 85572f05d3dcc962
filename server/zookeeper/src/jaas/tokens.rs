//! The tokens of a JAAS file. Java reads them with a `StreamTokenizer`, whose rules these are.

/// A token of a JAAS file.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Token {
    /// A word, or a string in double quotes.
    Text(String),
    /// A string in single quotes, which Java accepts only as the name of a section.
    SingleQuoted(String),
    /// Any other character, such as a brace, or the first digit of a number.
    Other(char),
    End,
}

/// A reader of the tokens of a text.
pub(super) struct Tokens<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Tokens<'a> {
        Tokens { text, rest: text }
    }

    /// The number of the line in which the last token ended, counted from 1.
    pub(super) fn line(&self) -> usize {
        self.text[..self.text.len() - self.rest.len()].matches('\n').count() + 1
    }

    pub(super) fn read(&mut self) -> Token {
        self.skip_blanks_and_comments();
        let start = self.rest;
        match self.take_if(|_| true) {
            None => Token::End,
            Some('"') => Token::Text(self.string('"')),
            Some('\'') => Token::SingleQuoted(self.string('\'')),
            Some(first) if begins_word(first) => {
                self.rest = self.rest.trim_start_matches(continues_word);
                Token::Text(start[..start.len() - self.rest.len()].to_owned())
            }
            Some(other) => Token::Other(other),
        }
    }

    fn skip_blanks_and_comments(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches(|next| next <= ' ');
            if self.take_if(|next| next == '/').is_none() {
                return;
            }
            // A single slash begins a comment too. The character after it always belongs to the
            // comment, even if it is a line break.
            self.rest = match self.take_if(|_| true) {
                Some('*') => self.rest.split_once("*/").unwrap_or_default().1,
                _ => self.rest.trim_start_matches(|next| !is_line_break(next)),
            };
        }
    }

    /// Reads the rest of a string, which ends at `quote` or at the end of its line.
    fn string(&mut self, quote: char) -> String {
        let mut string = String::new();
        while let Some(next) = self.take_if(|next| next != quote && !is_line_break(next)) {
            string.extend(if next == '\\' { self.escape() } else { Some(next) });
        }
        self.take_if(|next| next == quote);
        string
    }

    /// Reads the rest of an escape sequence.
    fn escape(&mut self) -> Option<char> {
        Some(match self.take_if(|_| true)? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => self.octal(first),
            other => other,
        })
    }

    /// Reads the rest of an octal number, with as many digits as fit into a byte.
    fn octal(&mut self, first: char) -> char {
        let max_digits = if first <= '3' { 3 } else { 2 };
        let more = std::iter::from_fn(|| self.take_if(|next| next.is_digit(8)));
        let digits = std::iter::once(first).chain(more).take(max_digits);
        char::from(digits.fold(0, |value, digit| value * 8 + (digit as u8 - b'0')))
    }

    fn take_if(&mut self, is_wanted: impl Fn(char) -> bool) -> Option<char> {
        let next = self.rest.chars().next().filter(|&next| is_wanted(next))?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }
}

fn begins_word(character: char) -> bool {
    character.is_ascii_alphabetic() || "$_*".contains(character) || character >= '\u{a0}'
}

fn continues_word(character: char) -> bool {
    begins_word(character) || character.is_ascii_digit() || ".-".contains(character)
}

fn is_line_break(character: char) -> bool {
    character == '\n' || character == '\r'
}
