//! The command `top`, which ranks the clients, users and prefixes of the whole cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::net::SocketAddr;

use tenure_api::pb::tenurepb::{Client, LoadRequest, LoadRow};
use tenure_usage::{escape, shell_word};

use super::members::{Admin, Responses, ask_all};
use super::report::{Cell, Report, Row};
use crate::options::Options;
use crate::stdout::one_line_text;
use crate::{Failure, stderr};

/// The maximum number of clients that the warning about coarse rows names.
const MAX_NAMED_CLIENTS: usize = 3;
/// The label of the load on the whole key space.
const ALL_KEYS: &str = "(all keys)";
/// The label of the clients that have no row of their own.
const OTHERS: &str = "(others)";

/// Arguments of `top`.
#[derive(Clone, Debug, clap::Args)]
pub struct TopArguments {
    /// Count only the load on this directory (with a final slash), or on the directory of this key
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// The rankings to show
    #[arg(long, value_name = "KINDS", value_delimiter = ',', default_value = "client,user,prefix")]
    by: Vec<Group>,
    /// The measure to rank by
    #[arg(long, value_name = "MEASURE", default_value = "requests")]
    sort: Measure,
    /// Count only this client: IP, IP:PORT, or a user name
    #[arg(long, value_name = "CLIENT")]
    client: Option<String>,
    /// The number of rows in each ranking
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    limit: usize,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Group {
    Client,
    Connection,
    User,
    Prefix,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Measure {
    Requests,
    Writes,
    Refused,
    Bytes,
    Received,
    Sent,
    Watches,
    Leases,
}

/// The sum of some rows. Requests and bytes are per second.
#[derive(Default)]
struct Total {
    requests: f64,
    writes: f64,
    refused: f64,
    received: f64,
    sent: f64,
    watches: u64,
    leases: u64,
}

impl Total {
    fn add(&mut self, row: &LoadRow, seconds: f64) {
        self.requests += row.requests as f64 / seconds;
        self.writes += row.writes as f64 / seconds;
        self.refused += row.refused as f64 / seconds;
        self.received += row.received_bytes as f64 / seconds;
        self.sent += row.sent_bytes as f64 / seconds;
        self.watches += row.watches;
        self.leases += row.leases;
    }

    fn measure(&self, measure: Measure) -> f64 {
        match measure {
            Measure::Requests => self.requests,
            Measure::Writes => self.writes,
            Measure::Refused => self.refused,
            Measure::Bytes => self.received + self.sent,
            Measure::Received => self.received,
            Measure::Sent => self.sent,
            Measure::Watches => self.watches as f64,
            Measure::Leases => self.leases as f64,
        }
    }

    fn cells(&self) -> Row {
        vec![
            ("requests_per_second", Cell::Rate(self.requests)),
            ("writes_per_second", Cell::Rate(self.writes)),
            ("refused_per_second", Cell::Rate(self.refused)),
            ("received_bytes_per_second", Cell::Bytes(self.received.ceil() as u64)),
            ("sent_bytes_per_second", Cell::Bytes(self.sent.ceil() as u64)),
            ("watches", Cell::Count(self.watches)),
            ("leases", Cell::Count(self.leases)),
        ]
    }
}

/// The columns that identify a row of a ranking, with their values.
type Labels = Vec<(&'static str, Vec<u8>)>;

impl Group {
    fn name(self) -> &'static str {
        match self {
            Group::Client => "clients",
            Group::Connection => "connections",
            Group::User => "users",
            Group::Prefix => "prefixes",
        }
    }

    /// Returns the rows of the ranking towards which a member's row counts.
    fn labels(self, member: &str, client: &Client, prefix: &[u8]) -> Vec<Labels> {
        let user = ("user", client.user.clone().into());
        let protocol = ("protocol", client.protocol.clone().into());
        match self {
            Group::Client => vec![vec![("client", host(client).into()), user, protocol]],
            Group::Connection => {
                vec![vec![
                    ("connection", client.address.clone().into()),
                    user,
                    protocol,
                    ("member", member.into()),
                ]]
            }
            Group::User => vec![vec![user]],
            Group::Prefix if prefix == [0] => vec![vec![("prefix", ALL_KEYS.into())]],
            // A prefix includes the load on the prefixes below it.
            Group::Prefix => (1..=prefix.len())
                .filter(|&end| end == prefix.len() || end > 1 && prefix[end - 1] == b'/')
                .map(|end| vec![("prefix", prefix[..end].to_vec())])
                .collect(),
        }
    }
}

fn label(name: Vec<u8>) -> Cell {
    let placeholder = [ALL_KEYS, OTHERS].into_iter().find(|it| it.as_bytes() == name);
    placeholder.map_or_else(|| Cell::name(name), |it| Cell::Text(it.to_owned()))
}

fn host(client: &Client) -> String {
    match client.address.parse::<SocketAddr>() {
        Ok(address) => address.ip().to_string(),
        Err(_) if client.address.is_empty() => OTHERS.to_owned(),
        Err(_) => client.address.clone(),
    }
}

/// Whether a row's prefix is in `directory`. A top-level key or znode has a row of its own name.
fn is_within(prefix: &[u8], directory: &[u8]) -> bool {
    prefix.starts_with(directory)
        || !prefix.is_empty() && directory.strip_suffix(b"/") == Some(prefix)
}

/// Returns the directory to report for the argument `name`, since load is counted by directory. A
/// name without a final slash may be a key, whose own load counts for its parent.
fn resolve(name: &[u8]) -> Vec<u8> {
    const MAX_DIRECTORIES: usize = 3;
    let slashes = (1..name.len()).filter(|&at| name[at] == b'/');
    match slashes.take(MAX_DIRECTORIES).last() {
        None if matches!(name, b"" | b"/") => name.to_vec(),
        Some(at) => name[..=at].to_vec(),
        None => [name, b"/"].concat(),
    }
}

/// Runs `tenure top`.
pub(crate) async fn top(options: &Options, arguments: &TopArguments) -> Result<(), Failure> {
    let mut report = Report::new(options)?;
    let Responses { received, completeness } =
        ask_all(options, async |mut admin: Admin| admin.load(LoadRequest {}).await).await?;
    let prefix = &resolve(arguments.prefix.as_encoded_bytes());
    let is_wanted = |it: &&Client| {
        arguments
            .client
            .as_ref()
            .is_none_or(|name| [&it.address, &host(it), &it.user].contains(&name))
    };
    let window_s = received.iter().map(|(_, it)| it.window_ms.div_ceil(1000)).max().unwrap_or(0);
    let members: Vec<&str> = received.iter().map(|(name, _)| name.as_str()).collect();
    let shown = shell_word(prefix);
    let scope = if prefix.is_empty() { String::new() } else { format!(" on {shown}") };
    let at = one_line_text(members.join(", "));
    report.say(format!("The load{scope} in the last {window_s} s, at {at}:"));
    report.field("prefix", escape(prefix));
    report.field("window_seconds", window_s);
    report.field("members", members);
    for group in &arguments.by {
        let mut totals = BTreeMap::<Labels, Total>::new();
        for (member, response) in &received {
            let seconds = response.window_ms.max(1000) as f64 / 1e3;
            for row in response.rows.iter().filter(|row| is_within(&row.prefix, prefix)) {
                let Some(client) = row.client.as_ref().filter(is_wanted) else { continue };
                for labels in group.labels(member, client, &row.prefix) {
                    totals.entry(labels).or_default().add(row, seconds);
                }
            }
        }
        if totals.is_empty() {
            report.say(format!("No {}.", group.name()));
        }
        let mut ranking: Vec<_> = totals.into_iter().collect();
        ranking.sort_by(|(_, a), (_, b)| {
            b.measure(arguments.sort).total_cmp(&a.measure(arguments.sort))
        });
        let row = |(labels, total): (Labels, Total)| {
            labels.into_iter().map(|(name, it)| (name, label(it))).chain(total.cells()).collect()
        };
        report.table(group.name(), ranking.into_iter().take(arguments.limit).map(row));
    }
    let rows = received.iter().flat_map(|(_, it)| &it.rows);
    let warning = coarseness_warning(rows, prefix);
    report.field("is_coarse", warning.is_some());
    if let Some(warning) = warning {
        stderr::print_line(&warning);
    }
    report.print().and(completeness)
}

/// Describes the load that may be in `directory`, but has lost a part of its prefix or its client.
fn coarseness_warning<'a>(
    rows: impl Iterator<Item = &'a LoadRow>,
    directory: &[u8],
) -> Option<String> {
    let may_be_within =
        |row: &LoadRow| is_within(&row.prefix, directory) || directory.starts_with(&row.prefix);
    let coarse: Vec<_> = rows.filter(|row| row.is_coarse && may_be_within(row)).collect();
    let name = |it: &Client| if it.user.is_empty() { host(it) } else { it.user.clone() };
    let names: BTreeSet<_> = coarse.iter().flat_map(|row| &row.client).map(name).collect();
    let mut listed: Vec<_> =
        names.iter().take(MAX_NAMED_CLIENTS).map(|it| shell_word(it.as_bytes())).collect();
    if names.len() > MAX_NAMED_CLIENTS {
        listed.push(format!("and {} more", names.len() - MAX_NAMED_CLIENTS));
    }
    let requests: u64 = coarse.iter().map(|row| row.requests).sum();
    let held: u64 = coarse.iter().map(|row| row.watches + row.leases).sum();
    (!coarse.is_empty()).then(|| {
        format!(
            "Some clients have too many prefixes or connections: {}.\nUp to {requests} requests \
             and {held} watches or leases count only for a shorter prefix, or without their \
             address, and may be missing here.",
            listed.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_coarse_row_is_reported_for_each_directory_that_it_may_hide() {
        let warns = |prefix: &'static str, is_coarse| {
            let row = LoadRow { prefix: prefix.into(), is_coarse, ..LoadRow::default() };
            coarseness_warning([&row].into_iter(), b"/app/db/").is_some()
        };
        assert!(warns("", true) && warns("/app/", true) && warns("/app/db/", true));
        assert!(!warns("", false) && !warns("/other/", true));
    }

    #[test]
    fn an_argument_selects_one_directory() {
        for (name, directory) in [
            ("/reg/hot", "/reg/"),
            ("/reg/idle/", "/reg/idle/"),
            ("/a/b/c/d/", "/a/b/c/"),
            ("/solr", "/solr/"),
            ("", ""),
        ] {
            assert_eq!(resolve(name.as_bytes()), directory.as_bytes(), "{name}");
        }
        assert!(is_within(b"/solr", b"/solr/") && !is_within(b"", b"/"));
    }
}
