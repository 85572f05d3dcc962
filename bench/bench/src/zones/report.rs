//! Formats the results as a table, with a column for each system. A figure is the median of the
//! rounds. If Tenure and its counterpart were both measured, their ratio follows them.

use crate::cluster::figures::{Figures, Row};
use crate::cluster::system::System;

/// The systems that are compared with each other.
const PAIRS: [[System; 2]; 2] =
    [[System::Tenure, System::Etcd], [System::TenureZk, System::Zookeeper]];

#[derive(Clone, Copy)]
enum Column {
    Median(usize),
    Ratio(usize, usize),
}

/// Formats the results as aligned text.
pub(super) fn text(title: &str, figures: &Figures) -> String {
    let line = |label: &str, cells: Vec<String>| {
        let cells: Vec<String> = cells.iter().map(|cell| format!("{cell:>10}")).collect();
        format!("{label:<48}{}", cells.concat())
    };
    let mut lines = vec![line(title, names(figures))];
    for group in groups(figures) {
        lines.push(group[0].scenario.clone());
        for row in group {
            lines.push(line(&format!("  {}", row.figure), cells(figures, row)));
        }
    }
    lines.join("\n")
}

/// Formats the results as a Markdown table.
pub(super) fn markdown(title: &str, figures: &Figures) -> String {
    let names = names(figures);
    let mut lines = vec![
        format!("| {title} | {} |", names.join(" | ")),
        format!("|---|{}", "---:|".repeat(names.len())),
    ];
    for group in groups(figures) {
        lines.push(format!("| *{}* |{}", group[0].scenario, " |".repeat(names.len())));
        for row in group {
            lines.push(format!("| {} | {} |", row.figure, cells(figures, row).join(" | ")));
        }
    }
    lines.join("\n")
}

/// Groups the rows by their heading, in the order in which the headings first appear.
fn groups(figures: &Figures) -> Vec<Vec<&Row>> {
    let mut groups: Vec<Vec<&Row>> = Vec::new();
    for row in &figures.rows {
        match groups.iter_mut().find(|group| group[0].scenario == row.scenario) {
            Some(group) => group.push(row),
            None => groups.push(vec![row]),
        }
    }
    groups
}

fn columns(figures: &Figures) -> impl Iterator<Item = Column> {
    let position = |system: System| figures.systems.iter().position(|name| *name == system.name());
    PAIRS.into_iter().flat_map(move |pair| {
        let [ours, theirs] = pair.map(position);
        let ratio = ours.zip(theirs).map(|(ours, theirs)| Column::Ratio(ours, theirs));
        ours.into_iter().chain(theirs).map(Column::Median).chain(ratio)
    })
}

fn names(figures: &Figures) -> Vec<String> {
    let names = columns(figures).map(|column| match column {
        Column::Median(system) => figures.systems[system],
        Column::Ratio(..) => "ratio",
    });
    names.map(str::to_owned).collect()
}

fn cells(figures: &Figures, row: &Row) -> Vec<String> {
    let values = columns(figures).map(|column| match column {
        Column::Median(system) => row.median(system),
        Column::Ratio(ours, theirs) => row.ratio_between(ours, theirs).map(|ratio| ratio.median),
    });
    let cells = values.map(|value| match value {
        Some(value) if value < 10.0 => format!("{value:.2}"),
        Some(value) => format!("{value:.0}"),
        None => "-".to_owned(),
    });
    cells.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_grouped_and_only_counterparts_have_a_ratio() {
        let mut figures = Figures::new(vec!["tenure", "tenure-zk", "zookeeper"]);
        figures.recorder(1, 0).add("share", "slow", 0.9);
        figures.recorder(2, 0).add("share", "slow", 0.3);
        figures.recorder(0, 0).add("rate", "slow", 640.2);
        figures.recorder(1, 0).add("share", "cut", 0.5);
        figures.recorder(2, 0).add("share", "cut", 0.0);
        let expected = "\
| title | tenure | tenure-zk | zookeeper | ratio |
|---|---:|---:|---:|---:|
| *share* | | | | |
| slow | - | 0.90 | 0.30 | 3.00 |
| cut | - | 0.50 | 0.00 | - |
| *rate* | | | | |
| slow | 640 | - | - | - |";
        assert_eq!(markdown("title", &figures), expected);
    }
}
