//! The output of these commands: aligned tables, or the same rows as JSON.

use std::fmt::Write;

use serde_json::{Map, Value};
use tenure_usage::{escape, shell_word};

use crate::options::{Format, Options};
use crate::output::size;
use crate::{Failure, exit, print};

/// A value in a table.
pub(super) enum Cell {
    /// An absent value: a dash, or `null`.
    None,
    /// A text that is escaped already.
    Text(String),
    /// A key or another name of any bytes. A table quotes it for a shell, and JSON percent-encodes
    /// it.
    Name(Vec<u8>),
    /// A name that a table indents by this many levels.
    Indented(usize, Vec<u8>),
    Count(u64),
    Bytes(u64),
    Rate(f64),
    /// A value that only JSON has.
    Hidden(Value),
}

impl Cell {
    /// Returns the cell for `name`, which is `None` if it is empty.
    pub(super) fn name(name: impl AsRef<[u8]>) -> Cell {
        if name.as_ref().is_empty() { Cell::None } else { Cell::Name(name.as_ref().into()) }
    }

    fn text(&self) -> String {
        match self {
            Cell::None | Cell::Hidden(_) => "-".to_owned(),
            Cell::Text(text) => text.clone(),
            Cell::Name(name) => shell_word(name),
            Cell::Indented(levels, name) => "  ".repeat(*levels) + &shell_word(name),
            Cell::Count(count) => count.to_string(),
            Cell::Bytes(bytes) => size(i64::try_from(*bytes).unwrap_or(i64::MAX)),
            Cell::Rate(rate @ (0.0 | 100.0..)) => format!("{rate:.0}"),
            Cell::Rate(rate) => format!("{rate:.2}"),
        }
    }

    fn into_json(self) -> Value {
        match self {
            Cell::None => Value::Null,
            Cell::Text(text) => text.into(),
            Cell::Name(name) | Cell::Indented(_, name) => escape(&name).into(),
            Cell::Count(number) | Cell::Bytes(number) => number.into(),
            Cell::Rate(rate) => ((rate * 100.0).round() / 100.0).into(),
            Cell::Hidden(value) => value,
        }
    }
}

/// The cells of a row, each with its name in JSON. A table derives its titles from these names.
pub(super) type Row = Vec<(&'static str, Cell)>;

/// The output of one command.
pub(super) struct Report {
    /// The object to print with `-w json`; `None` for text.
    json: Option<Map<String, Value>>,
    paragraphs: Vec<String>,
}

impl Report {
    pub(super) fn new(options: &Options) -> Result<Report, Failure> {
        let json = match options.write_out {
            Format::Simple | Format::Table => None,
            Format::Json => Some(Map::new()),
            Format::Fields | Format::Protobuf => {
                return Err(Failure::new(exit::BAD_FEATURE, "this command prints a table or JSON"));
            }
        };
        Ok(Report { json, paragraphs: Vec::new() })
    }

    /// Adds a sentence to the text.
    pub(super) fn say(&mut self, sentence: impl Into<String>) {
        self.paragraphs.push(sentence.into() + "\n");
    }

    /// Adds a field to the JSON.
    pub(super) fn field(&mut self, name: &str, value: impl Into<Value>) {
        if let Some(json) = &mut self.json {
            json.insert(name.to_owned(), value.into());
        }
    }

    /// Adds a table to the text unless it is empty, or an array to the JSON.
    pub(super) fn table(&mut self, name: &str, rows: impl IntoIterator<Item = Row>) {
        let rows: Vec<Row> = rows.into_iter().collect();
        if self.json.is_some() {
            let object = |row: Row| {
                row.into_iter().map(|(name, it)| (name, it.into_json())).collect::<Value>()
            };
            self.field(name, rows.into_iter().map(object).collect::<Value>());
        } else if !rows.is_empty() {
            self.paragraphs.push(render(&rows));
        }
    }

    pub(super) fn print(self) -> Result<(), Failure> {
        match self.json {
            Some(json) => print(format!("{}\n", Value::Object(json)).as_bytes()),
            None => print(self.paragraphs.join("\n").as_bytes()),
        }
    }
}

fn render(rows: &[Row]) -> String {
    let mut lines = vec![String::new(); 1 + rows.len()];
    for (column, (name, first)) in rows[0].iter().enumerate() {
        if matches!(first, Cell::Hidden(_)) {
            continue;
        }
        let title = name
            .replace("_bytes_per", "_per")
            .replace("_per_second", "/s")
            .replace('_', " ")
            .to_uppercase();
        let cells = || rows.iter().map(|row| &row[column].1);
        let is_numeric =
            cells().any(|it| matches!(it, Cell::Count(_) | Cell::Bytes(_) | Cell::Rate(_)));
        let texts: Vec<String> = [title].into_iter().chain(cells().map(Cell::text)).collect();
        let longest = texts.iter().map(String::len).max().unwrap_or_default();
        let width = longest.min(MAX_WIDTH);
        for (line, text) in lines.iter_mut().zip(texts) {
            let _ = if is_numeric {
                write!(line, "{text:>width$}  ")
            } else {
                write!(line, "{text:width$}  ")
            };
        }
    }
    lines.iter().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

/// The width beyond which a long cell no longer widens its whole column.
const MAX_WIDTH: usize = 80;
