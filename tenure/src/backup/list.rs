//! `tenure backup list`: prints a table with one row for each restorable range and each gap.

use tenure_backup::{Branch, Moment, Range, Timestamp};
use tenure_store::Cursor;
use tenure_store::znodes::Tree;

use super::{Source, now, print};

const HEADINGS: [&str; 11] = [
    "TIMELINE",
    "FROM",
    "TO",
    "CLUSTER",
    "UPLOADED",
    "VERIFIED",
    "REPLAYED",
    "SNAPSHOTS",
    "MiB",
    "ZXIDS",
    "REVISIONS",
];

type Row = Vec<String>;

pub(super) async fn list(source: &Source) -> Result<(), String> {
    let (_, catalog) = source.open().await?;
    let mut table = vec![HEADINGS.map(str::to_owned).to_vec()];
    table.extend(source.branches(&catalog).flat_map(rows));
    let width =
        |column: usize| table.iter().filter_map(|row| row.get(column)).map(String::len).max();
    let widths: Vec<usize> = (0..HEADINGS.len()).filter_map(width).collect();
    let mut text = String::new();
    for row in &table {
        let cells: Vec<String> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        text.push_str(cells.join("  ").trim_end());
        text.push('\n');
    }
    print(&text)
}

fn rows(branch: &Branch) -> Vec<Row> {
    let timeline = branch.timeline().to_string();
    let mut rows = Vec::new();
    for (number, range) in (1..).zip(&branch.ranges) {
        let mut row =
            vec![timeline.clone(), range.first.time.to_string(), range.last.time.to_string()];
        row.push(format!("{:x}", branch.cluster_id()));
        row.extend(if number == branch.ranges.len() {
            ages(branch)
        } else {
            ["-"; 3].map(str::to_owned)
        });
        row.push(range.bases().count().to_string());
        row.push(format!("{:.1}", range.size_bytes as f64 / f64::from(1 << 20)));
        row.push(zxids(range));
        row.push(format!("{} to {}", revision(&range.first), revision(&range.last)));
        rows.push(row);
    }
    for gap in branch.gaps() {
        rows.push(vec![
            timeline.clone(),
            gap.from.to_string(),
            gap.to.to_string(),
            "gap".to_owned(),
        ]);
    }
    // Timestamps in this format sort chronologically as strings.
    rows.sort();
    rows
}

fn ages(branch: &Branch) -> [String; 3] {
    let verified = branch.verified().map_or("never".to_owned(), |moment| age(moment.time));
    let replayed = match branch.last_replay {
        Some(replay) if replay.is_ok => age(replay.time),
        Some(_) => "FAILED".to_owned(),
        None => "never".to_owned(),
    };
    [age(branch.uploaded().time), verified, replayed]
}

/// Formats the time elapsed since `time`, such as `90s` or `5h`. The age can be negative because of
/// clock skew.
fn age(time: Timestamp) -> String {
    let seconds = (now().0 as i64 - time.0 as i64) / 1_000_000;
    match seconds.abs() {
        0..180 => format!("{seconds}s"),
        180..10_800 => format!("{}m", seconds / 60),
        10_800..259_200 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn revision(moment: &Moment) -> i64 {
    Cursor::from_bits(moment.cursor).revision
}

/// Formats the zxids of a range, or a dash if the znodes were never used.
fn zxids(range: &Range) -> String {
    let first = Cursor::from_bits(range.first.cursor).zxid;
    let last = Cursor::from_bits(range.last.cursor).zxid;
    if last > Tree::default().zxid() { format!("{first:#x}..{last:#x}") } else { "-".to_owned() }
}
