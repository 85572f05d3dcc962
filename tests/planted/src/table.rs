//! Formats the results as the table in docs/internals/planted-faults.md or server-simulation.md.

use std::fs;
use std::path::Path;

use crate::fault::Fault;
use crate::hunt::Outcome;

const BEGIN: &str = "<!-- planted: begin -->";
const END: &str = "<!-- planted: end -->";

/// One row of the table: a fault, and the outcome of the search for it.
#[derive(Clone, Debug)]
pub struct Row<'a> {
    /// The planted fault.
    pub fault: &'a Fault,
    /// The outcome of the search.
    pub outcome: Outcome,
}

/// Returns the table in Markdown, with one row per fault. `from` is the first seed of the search.
pub fn markdown(rows: &[Row<'_>], from: u64) -> String {
    let mut text =
        String::from("| fault | what is wrong | caught by | seed |\n|---|---|---|---|\n");
    for Row { fault, outcome } in rows {
        let seed = match outcome {
            Outcome::Caught { seeds, .. } => (from + seeds - 1).to_string(),
            Outcome::Passed | Outcome::Broken(_) => "–".into(),
        };
        let Fault { name, what, .. } = fault;
        let row = [name, what, &outcome.verdict_of(), &seed].map(String::as_str).join(" | ");
        text.extend(["| ", &row, " |\n"]);
    }
    text
}

/// Replaces the text between the two marker comments in the file at `path` with `table`.
pub fn write(path: &Path, table: &str) -> Result<(), String> {
    let say = |error: std::io::Error| format!("{}: {error}", path.display());
    let text = fs::read_to_string(path).map_err(say)?;
    fs::write(path, replace(&text, table)?).map_err(say)
}

fn replace(text: &str, table: &str) -> Result<String, String> {
    let (before, rest) = text.split_once(BEGIN).ok_or_else(|| format!("there is no {BEGIN}"))?;
    let (_, after) = rest.split_once(END).ok_or_else(|| format!("there is no {END}"))?;
    Ok(format!("{before}{BEGIN}\n{table}{END}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_table_is_replaced() {
        let text = format!("before\n{BEGIN}\nold\n{END}\nafter\n");
        assert_eq!(replace(&text, "new\n"), Ok(text.replace("old", "new")));
        assert!(replace("no table", "new").is_err());
    }
}
