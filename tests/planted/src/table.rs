//! The tables of faults in docs/internals/planted-faults.md and server-simulation.md.
//!
//! A table has only what the fault files say, so no change of the members or of a simulator's seeds
//! affects it.

use std::fs;
use std::path::Path;

use crate::fault::Fault;

const BEGIN: &str = "<!-- planted: begin -->";
const END: &str = "<!-- planted: end -->";

/// Returns the table in Markdown, with one row per fault.
pub fn markdown(faults: &[Fault]) -> String {
    let mut text = String::from("| fault | what is wrong | found by |\n|---|---|---|\n");
    for Fault { name, what, rule, .. } in faults {
        let rule = rule.as_deref().unwrap_or("none");
        text.extend(["| ", name, " | ", what, " | ", rule, " |\n"]);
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
    use crate::fault;
    use crate::tree::Simulator;

    #[test]
    fn the_tables_are_current() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for simulator in Simulator::ALL {
            let faults = fault::read_all(&root.join(simulator.faults())).unwrap();
            let page = fs::read_to_string(root.join(simulator.page())).unwrap();
            let is_current = replace(&page, &markdown(&faults)).unwrap() == page;
            assert!(is_current, "{}: run tests/planted/run --write", simulator.page());
        }
    }

    #[test]
    fn only_the_table_is_replaced() {
        let text = format!("before\n{BEGIN}\nold\n{END}\nafter\n");
        assert_eq!(replace(&text, "new\n"), Ok(text.replace("old", "new")));
        assert!(replace("no table", "new").is_err());
    }
}
