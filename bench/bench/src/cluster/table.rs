//! Formats a comparison as text, as a Markdown table, or as JSON. The tables show the medians over
//! the rounds, the ratio of Tenure's result to etcd's, and the range of that ratio across the
//! rounds.

use std::fmt::Write;

use serde_json::{Value, json};

use super::figures::{Figures, Row};

/// Formats the results of a failover benchmark as a plain-text table.
pub(crate) fn text(figures: &Figures) -> String {
    let mut out = format!("{:<44}", "medians over the rounds");
    for name in &figures.systems {
        write!(out, "{name:>12}").expect("a string takes everything");
    }
    out.push_str(if figures.systems.len() == 2 {
        "       ratio  from round to round\n"
    } else {
        "\n"
    });
    let mut work = "";
    for row in &figures.rows {
        if row.scenario != work {
            work = &row.scenario;
            writeln!(out, "{work}").expect("a string takes everything");
        }
        write!(out, "  {:<42}", row.figure).expect("a string takes everything");
        for system in 0..figures.systems.len() {
            write!(out, "{:>12}", number(row.median(system))).expect("a string takes everything");
        }
        if let Some(ratio) = row.ratio() {
            let (least, most) = ratio.spread;
            write!(out, "{:>12.2}  {least:.2} to {most:.2}", ratio.median)
                .expect("a string takes everything");
        }
        out.push('\n');
    }
    out
}

/// Formats the results of a failover benchmark as a Markdown table.
pub(crate) fn markdown(figures: &Figures) -> String {
    let mut out = format!(
        "| | {} | ratio | from round to round |\n|---|{}---:|---:|\n",
        figures.systems.join(" | "),
        "---:|".repeat(figures.systems.len())
    );
    for row in &figures.rows {
        write!(out, "| {}: {} |", row.scenario, row.figure).expect("a string takes everything");
        for system in 0..figures.systems.len() {
            write!(out, " {} |", number(row.median(system))).expect("a string takes everything");
        }
        let ratio = row.ratio();
        let (median, spread) = ratio.map_or_else(Default::default, |ratio| {
            let (least, most) = ratio.spread;
            (format!("{:.2}", ratio.median), format!("{least:.2} to {most:.2}"))
        });
        writeln!(out, " {median} | {spread} |").expect("a string takes everything");
    }
    out
}

/// Formats a number for a table: with one decimal below 100, and otherwise as an integer with
/// thousands separators. `None` becomes `-`.
fn number(value: Option<f64>) -> String {
    let Some(value) = value else { return "-".to_owned() };
    if value != 0.0 && value < 100.0 {
        return format!("{value:.1}");
    }
    let digits = format!("{value:.0}");
    let mut out = String::new();
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position) % 3 == 0 {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Returns all measured values as JSON, nested by scenario, metric and system.
pub(crate) fn json(figures: &Figures) -> Value {
    let mut json = json!({});
    for row in &figures.rows {
        json[&row.scenario][row.figure] = values(figures, row);
    }
    json
}

fn values(figures: &Figures, row: &Row) -> Value {
    let systems = figures.systems.iter().enumerate();
    let values = systems
        .map(|(system, name)| ((*name).to_owned(), json!(row.values(system).collect::<Vec<_>>())));
    Value::Object(values.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP: &str = "longest time without a write, ms";

    fn example(systems: Vec<&'static str>) -> Figures {
        let mut figures = Figures::new(systems);
        for system in 0..figures.systems.len() {
            for round in 0..2 {
                let throughput = 20_000.0 / (1.0 + system as f64) / (1.0 + f64::from(round));
                figures.recorder(system, round).add(
                    "puts, 64 clients",
                    "throughput, /s",
                    throughput,
                );
                figures.recorder(system, round).add(
                    "SIGSTOP to the leader",
                    GAP,
                    500.0 + 500.0 * system as f64,
                );
                figures.recorder(system, round).add("SIGSTOP to the leader", "errors", 0.0);
            }
        }
        figures
    }

    #[test]
    fn two_systems_have_a_ratio() {
        let expected = "\
medians over the rounds                           tenure        etcd       ratio  \
from round to round
puts, 64 clients
  throughput, /s                                  15,000       7,500        2.00  2.00 to 2.00
SIGSTOP to the leader
  longest time without a write, ms                   500       1,000        0.50  0.50 to 0.50
  errors                                               0           0
";
        assert_eq!(text(&example(vec!["tenure", "etcd"])), expected);
    }

    #[test]
    fn table_of_one_system_has_no_ratio_column() {
        let text = text(&example(vec!["tenure"]));
        assert!(
            text.contains("  throughput, /s                                  15,000\n"),
            "{text}"
        );
        assert!(!text.contains("ratio"), "{text}");
    }

    #[test]
    fn markdown_table_has_ratios() {
        let expected = "\
| | tenure | etcd | ratio | from round to round |
|---|---:|---:|---:|---:|
| puts, 64 clients: throughput, /s | 15,000 | 7,500 | 2.00 | 2.00 to 2.00 |
| SIGSTOP to the leader: longest time without a write, ms | 500 | 1,000 | 0.50 | 0.50 to 0.50 |
| SIGSTOP to the leader: errors | 0 | 0 |  |  |
";
        assert_eq!(markdown(&example(vec!["tenure", "etcd"])), expected);
    }

    #[test]
    fn json_has_all_measurements() {
        let json = json(&example(vec!["tenure", "etcd"]));
        assert_eq!(json["puts, 64 clients"]["throughput, /s"]["etcd"], json!([10_000.0, 5_000.0]));
    }

    #[test]
    fn numbers_have_commas() {
        for (value, text) in [
            (0.0, "0"),
            (7.25, "7.2"),
            (99.96, "100.0"),
            (640.2, "640"),
            (1_234_567.0, "1,234,567"),
        ] {
            assert_eq!(number(Some(value)), text);
        }
        assert_eq!(number(None), "-");
    }
}
