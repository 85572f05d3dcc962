//! The command `audit`, which finds the writes of a key in the members' audit logs.
//!
//! A text search cannot do that: a range delete does not name its keys, and the keys that go with a
//! lease or session are in another line than the request that has ended it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;

use serde_json::{Value, json};
use tenure_usage::{escape, unescape};

use super::report::{Cell, Report, Row};
use crate::options::Options;
use crate::{Failure, exit, stderr};

const MAX_LISTED_GAPS: u64 = 10;
const DELETIONS: [&str; 3] = ["DeleteRange", "Unlock", "delete"];
const OTHER_WRITES: [&str; 5] = ["Put", "put", "create", "setData", "setACL"];
/// The results with which a write was executed, or may have been.
const EFFECTIVE: [&str; 6] =
    ["OK", "Canceled", "DeadlineExceeded", "Unavailable", "DataLoss", "ConnectionLoss"];

/// Arguments of `audit`.
#[derive(Clone, Debug, clap::Args)]
pub struct AuditArguments {
    /// The key, or the path of the znode
    #[arg(value_name = "KEY")]
    name: OsString,
    /// The audit logs of all members, with their rotated files
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Match all keys and paths that begin with KEY
    #[arg(long)]
    prefix: bool,
    /// Show only deletions
    #[arg(long)]
    deleted: bool,
    /// The number of writes to show, counted from the latest. As many with an unknown outcome are
    /// shown in addition
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    limit: usize,
}

fn text<'a>(line: &'a Value, field: &str) -> &'a str {
    line[field].as_str().unwrap_or_default()
}

/// Whether a line is about the end of a lease, a session or a znode. All members write those.
fn is_ending(line: &Value) -> bool {
    ["Ended", "Expired"].iter().any(|suffix| text(line, "call").ends_with(suffix))
}

fn may_be_executed(line: &Value) -> bool {
    line["applied"] == true
        || line["proposed"] != false && EFFECTIVE.contains(&text(line, "result"))
}

/// The latest matching writes. Those with an unknown outcome have a limit of their own, so that
/// they cannot displace the others.
#[derive(Default)]
struct Listing {
    /// The lines, by their time and the order in which they were read.
    certain: BTreeMap<(String, u64), Value>,
    uncertain: BTreeMap<(String, u64), Value>,
    /// The position of each ending, by its call and revision.
    endings: BTreeMap<(String, Option<u64>), (String, u64)>,
    /// The number of all matching writes.
    count: u64,
}

impl Listing {
    fn add(&mut self, line: Value, limit: usize) {
        let mut position = (text(&line, "time").to_owned(), self.count);
        let id = (text(&line, "call").to_owned(), line["revision"].as_u64());
        match self.endings.get(&id) {
            Some(known) if known.0 <= position.0 => return,
            // A member that was down logs an ending late, so the earliest line has the right time.
            Some(known) => {
                self.certain.remove(known);
                position.1 = known.1;
            }
            None => self.count += 1,
        }
        if is_ending(&line) {
            self.endings.insert(id, position.clone());
        }
        let is_certain = line["applied"] == true || line["result"] == "OK";
        let lines = if is_certain { &mut self.certain } else { &mut self.uncertain };
        lines.insert(position, line);
        if lines.len() > limit {
            lines.pop_first();
        }
    }

    /// Returns the lines in the order of time, and the number of omitted writes.
    fn finish(mut self) -> (Vec<Value>, u64) {
        self.certain.append(&mut self.uncertain);
        let omitted = self.count - self.certain.len() as u64;
        (self.certain.into_values().collect(), omitted)
    }
}

/// The times of each member's first and last line.
#[derive(Default)]
struct Periods(BTreeMap<String, (String, String)>);

impl Periods {
    fn add(&mut self, line: &Value) {
        let Some(time) = line["time"].as_str() else { return };
        let member = text(line, "member").to_owned();
        let (from, to) = self.0.entry(member).or_insert_with(|| (time.into(), time.into()));
        if time < from.as_str() {
            time.clone_into(from);
        } else if time > to.as_str() {
            time.clone_into(to);
        }
    }

    fn describe(&self) -> String {
        let describe = |(member, (from, to)): (&String, &(String, String))| {
            let [member, from, to] =
                [member, from, to].map(|it| escape(&unescape(it)).into_owned());
            format!("The files cover {member} from {from} to {to}.")
        };
        let lines: Vec<_> = self.0.iter().map(describe).collect();
        if lines.is_empty() { "The files are empty.".to_owned() } else { lines.join("\n") }
    }

    fn to_json(&self) -> Value {
        self.0
            .iter()
            .map(|(it, (from, to))| json!({"member": it, "from": from, "to": to}))
            .collect()
    }
}

impl AuditArguments {
    /// Returns the first write of a line that matches.
    fn find<'a>(&self, line: &'a Value) -> Option<&'a Value> {
        if !may_be_executed(line) || line["deleted"] == 0 {
            return None;
        }
        match line["writes"].as_array() {
            Some(writes) => writes.iter().find(|write| self.matches(text(write, "op"), write)),
            None => self.matches(text(line, "call"), line).then_some(line),
        }
    }

    fn matches(&self, operation: &str, write: &Value) -> bool {
        let wanted = self.name.as_encoded_bytes();
        // Only the beginning of a long key is logged.
        let start = text(write, "key").strip_suffix("%..");
        let key = unescape(start.unwrap_or(text(write, "key")));
        let is_equal = key == wanted || start.is_some() && wanted.starts_with(&key);
        let end = unescape(text(write, "range_end"));
        let is_within = *key <= *wanted && (end == [0] || *wanted < *end);
        (DELETIONS.contains(&operation) || !self.deleted && OTHER_WRITES.contains(&operation))
            && (is_equal || is_within || self.prefix && key.starts_with(wanted))
    }

    /// Calls `visit` with each line of each file; with `null` for a line that is not JSON.
    fn for_each_line(&self, mut visit: impl FnMut(Value)) -> Result<(), Failure> {
        for path in &self.files {
            let failed = |error| Failure::new(exit::ERROR, format!("{}: {error}", path.display()));
            let mut file = BufReader::new(File::open(path).map_err(failed)?);
            if file.fill_buf().map_err(failed)?.first().is_some_and(|&byte| byte != b'{') {
                return Err(failed(io::Error::other("not an audit log; is it compressed?")));
            }
            for line in file.split(b'\n') {
                visit(serde_json::from_slice(&line.map_err(failed)?).unwrap_or_default());
            }
        }
        Ok(())
    }
}

/// Runs `tenure audit`.
pub(crate) fn audit(options: &Options, arguments: &AuditArguments) -> Result<(), Failure> {
    let mut report = Report::new(options)?;
    let mut listing = Listing::default();
    let mut periods = Periods::default();
    let mut gaps = 0_u64;
    arguments.for_each_line(|mut line| {
        if line["call"] == "AuditGap" && gaps < MAX_LISTED_GAPS {
            stderr::print_line(&format!(
                "Member {} has lost lines before {}.",
                line["member"], line["time"]
            ));
        }
        gaps += u64::from(!line.is_object() || line["call"] == "AuditGap");
        periods.add(&line);
        let Some(write) = arguments.find(&line).cloned() else { return };
        for field in ["key", "range_end"] {
            line[field] = write[field].clone();
        }
        line["operation"] = write.get("op").unwrap_or(&write["call"]).clone();
        line["writes"] = Value::Null;
        listing.add(line, arguments.limit.max(1));
    })?;
    if gaps > 0 {
        stderr::print_line(&format!(
            "The files have {gaps} gaps or unreadable lines, so writes may be missing."
        ));
    }
    let (mut found, omitted) = listing.finish();
    if found.is_empty() {
        let message = "no such write is in these files; each member logs only its own clients";
        return Err(Failure::new(exit::ERROR, format!("{message}\n{}", periods.describe())));
    }
    attribute(arguments, found.iter_mut().filter(|it| is_ending(it)).collect())?;
    report.table("writes", found.iter().map(row));
    if omitted > 0 {
        report.say(format!("Earlier writes that are omitted: {omitted}. --limit shows more."));
    }
    report.say(periods.describe());
    report.field("omitted", omitted);
    report.field("periods", periods.to_json());
    report.field("gaps", gaps);
    report.print()
}

/// Completes each ending with the client that has caused it.
fn attribute(arguments: &AuditArguments, endings: Vec<&mut Value>) -> Result<(), Failure> {
    if endings.is_empty() {
        return Ok(());
    }
    let mut causes = vec![Value::Null; endings.len()];
    arguments.for_each_line(|line| {
        for (ending, cause) in endings.iter().zip(&mut causes) {
            if evidence(ending, &line) > evidence(ending, cause) {
                cause.clone_from(&line);
            }
        }
    })?;
    for (ending, cause) in endings.into_iter().zip(causes).filter(|(_, it)| !it.is_null()) {
        let of_request: &[&str] =
            if text(ending, "call").ends_with("Ended") { &["call", "result"] } else { &[] };
        for field in ["address", "user", "member"].iter().chain(of_request) {
            ending[field] = cause[field].clone();
        }
    }
    Ok(())
}

/// Ranks `line` as the cause of an ending: by whether that is certain, and then by its time.
fn evidence<'a>(ending: &Value, line: &'a Value) -> Option<(bool, &'a str)> {
    let is_related = ["lease", "session"].iter().all(|field| ending[field] == line[field]);
    if !is_related || line["address"].is_null() || !may_be_executed(line) {
        return None;
    }
    // The id of a lease can be used again.
    let is_same_write = line["revision"] == ending["revision"];
    let time = text(line, "time");
    let is_certain = match (text(ending, "call"), text(line, "call")) {
        ("LeaseEnded", "LeaseRevoke") if is_same_write || line["revision"].is_null() => {
            is_same_write
        }
        ("SessionEnded", "closeSession" | "EndSession") => line["result"] == "OK",
        (own, other) if own == other && is_same_write => true,
        // The member that the client used may have restarted, and forgotten it.
        ("LeaseExpired", "LeaseGrant") | ("SessionExpired", "createSession" | "resumeSession")
            if time < text(ending, "time") =>
        {
            false
        }
        _ => return None,
    };
    Some((is_certain, time))
}

fn row(line: &Value) -> Row {
    let cell = |field| Cell::name(unescape(text(line, field)));
    let is_deletion = DELETIONS.contains(&text(line, "operation"));
    vec![
        ("time", cell("time")),
        ("client", cell("address")),
        ("user", cell("user")),
        ("call", cell("call")),
        ("effect", Cell::name(if is_deletion { "delete" } else { "write" })),
        ("key", cell("key")),
        ("range_end", cell("range_end")),
        ("result", cell("result")),
        ("revision", line["revision"].as_u64().map_or(Cell::None, Cell::Count)),
        ("lease_or_session", cell(if line["lease"].is_null() { "session" } else { "lease" })),
        ("member", cell("member")),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_outcomes_do_not_displace_certain_writes() {
        let mut listing = Listing::default();
        for (time, call, result) in [
            ("2", "LeaseEnded", "OK"),
            ("1", "LeaseEnded", "OK"),
            ("3", "DeleteRange", "Canceled"),
            ("4", "DeleteRange", "Canceled"),
        ] {
            listing.add(json!({"time": time, "call": call, "result": result}), 1);
        }
        let (lines, omitted) = listing.finish();
        let times: Vec<_> = lines.iter().map(|line| text(line, "time")).collect();
        assert_eq!((times, omitted), (vec!["1", "4"], 1));
    }

    #[test]
    fn a_confirmed_revocation_outranks_one_with_an_unknown_outcome() {
        let ending = json!({"call": "LeaseEnded", "lease": "7", "revision": 5});
        let revoke = |result, revision: Option<i64>| {
            json!({"call": "LeaseRevoke", "lease": "7", "address": "local",
                   "result": result, "revision": revision})
        };
        let unknown = revoke("Unavailable", None);
        assert!(evidence(&ending, &revoke("OK", Some(5))) > evidence(&ending, &unknown));
        assert!(evidence(&ending, &unknown) > evidence(&ending, &revoke("OK", Some(3))));
    }
}
