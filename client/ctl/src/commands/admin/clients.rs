//! The commands `who`, which finds the holder of a lock, and `kill`, which stops a client.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use tenure_api::pb::tenurepb::{DisconnectRequest, EndSessionRequest, Holder, HoldersRequest};

use super::members::{Admin, Responses, ask_all, ask_any};
use super::report::{Cell, Report};
use crate::connection::Kind;
use crate::options::Options;
use crate::{Failure, exit};

/// Arguments of `who`.
#[derive(Clone, Debug, clap::Args)]
pub struct WhoArguments {
    /// The name of a lock or an election, or any key or path
    #[arg(value_name = "NAME")]
    name: OsString,
}

/// Arguments of `kill`.
#[derive(Clone, Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub struct KillArguments {
    /// Close the connections from IP, from IP:PORT, with `local` those of Unix sockets, or those of
    /// a user or ZooKeeper identity, whose watches end too. Write `user:NAME` if the name is
    /// `local` or an address
    #[arg(value_name = "ADDRESS OR USER")]
    client: Option<String>,
    /// End this ZooKeeper session, and delete its ephemeral znodes
    #[arg(long, value_name = "HEXADECIMAL ID", value_parser = session_id)]
    session: Option<i64>,
}

fn session_id(text: &str) -> Result<i64, std::num::ParseIntError> {
    u64::from_str_radix(text.strip_prefix("0x").unwrap_or(text), 16).map(|id| id as i64)
}

/// Runs `tenure who`.
pub(crate) async fn who(options: &Options, arguments: &WhoArguments) -> Result<(), Failure> {
    let mut report = Report::new(options)?;
    let request =
        HoldersRequest { name: Bytes::copy_from_slice(arguments.name.as_encoded_bytes()) };
    let Responses { received, completeness } =
        ask_all(options, async |mut admin: Admin| admin.holders(request.clone()).await).await?;
    let (_, listed) = &received[0];
    if listed.holders.is_empty() {
        let name = arguments.name.display();
        return Err(Failure::new(
            exit::ERROR,
            format!("no key with a lease, and no ephemeral znode, is at or below {name}"),
        ));
    }
    let row = |held: &Holder| {
        let known = received.iter().flat_map(|(member, it)| {
            it.holders.iter().map(move |holder| (member.as_str(), holder))
        });
        let known = known.filter(|(_, it)| (it.lease, it.session) == (held.lease, held.session));
        let known = known.filter_map(|(member, it)| Some((it.recency, member, it.client.clone()?)));
        let (_, member, client) = known.max_by_key(|(recency, ..)| *recency).unwrap_or_default();
        let (key, owner) = if held.session == 0 {
            ("key", ("lease", Cell::Text(format!("{:016x}", held.lease))))
        } else {
            ("znode", ("session", Cell::Text(format!("{:#x}", held.session))))
        };
        vec![
            (key, Cell::name(&held.key)),
            owner,
            ("client", Cell::name(client.address)),
            ("user", Cell::name(client.user)),
            ("member", Cell::name(member)),
        ]
    };
    report.table("keys", listed.holders.iter().filter(|it| it.session == 0).map(row));
    report.table("znodes", znodes_by_lock(&listed.holders).into_iter().map(row));
    report.field("count", listed.count);
    if listed.count > 1 {
        report.say(format!("{} in all. The first of each lock holds it.", listed.count));
    }
    if received.iter().flat_map(|(_, it)| &it.holders).all(|it| it.client.is_none()) {
        report.say("No member has heard from the client since its start. Try `tenure audit KEY`.");
    }
    report.print().and(completeness)
}

/// Returns the znodes among `holders`, grouped by parent. Unlike in etcd, a lock is independent of
/// the locks below it, so their holders must not come first.
fn znodes_by_lock(holders: &[Holder]) -> Vec<&Holder> {
    let mut znodes: Vec<_> = holders.iter().filter(|it| it.session != 0).collect();
    znodes.sort_by_key(|&it| it.key.rsplitn(2, |&byte| byte == b'/').nth(1));
    znodes
}

/// Runs `tenure kill`.
pub(crate) async fn kill(options: &Options, arguments: &KillArguments) -> Result<(), Failure> {
    let mut report = Report::new(options)?;
    if let Some(session) = arguments.session {
        let end = async |mut admin: Admin| admin.end_session(EndSessionRequest { session }).await;
        ask_any(options, Kind::Write, end).await?;
        report.say(format!("Ended session {session:#x}"));
        report.field("session", format!("{session:#x}"));
        return report.print();
    }
    let client = arguments.client.as_deref().unwrap_or_default();
    let request = disconnect_request(client);
    let Responses { received, completeness } =
        ask_all(options, async |mut admin: Admin| admin.disconnect(request.clone()).await).await?;
    let closed: u64 = received.iter().map(|(_, response)| response.closed).sum();
    let streams: u64 = received.iter().map(|(_, response)| response.ended_streams).sum();
    if closed + streams == 0 {
        completeness?;
        return Err(Failure::new(exit::ERROR, format!("{client} has no connection")));
    }
    report.say(format!("Closed {closed} connection(s) from {client}"));
    if !request.user.is_empty() {
        report.say(format!("Ended {streams} watch stream(s)"));
        report.say("Its clients can reconnect. `tenure user revoke-role` keeps them out.");
        report.field("ended_streams", streams);
    }
    report.field("closed", closed);
    report.print().and(completeness)
}

/// Interprets the argument of `kill`: anything but an address names a user.
fn disconnect_request(client: &str) -> DisconnectRequest {
    if client == "local" || client.parse::<IpAddr>().is_ok() || client.parse::<SocketAddr>().is_ok()
    {
        return DisconnectRequest { address: client.to_owned(), user: String::new() };
    }
    let user = client.strip_prefix("user:").unwrap_or(client).to_owned();
    DisconnectRequest { address: String::new(), user }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holder_of_a_lock_precedes_those_of_nested_locks() {
        let oldest_first = ["/n/sub/a", "/n/z", "/n/b"];
        let holders =
            oldest_first.map(|key| Holder { key: key.into(), session: 1, ..Holder::default() });
        let listed: Vec<_> = znodes_by_lock(&holders).iter().map(|it| it.key.clone()).collect();
        assert_eq!(listed, ["/n/z", "/n/b", "/n/sub/a"]);
    }
}
