//! The command `quota`, which limits the size of a prefix, or the write rate of a user.

use std::ffi::OsString;

use bytes::Bytes;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::AuthUserGetRequest;
use tenure_api::pb::etcdserverpb::auth_client::AuthClient;
use tenure_api::pb::tenurepb::quota::Kind as QuotaKind;
use tenure_api::pb::tenurepb::{
    ListQuotasRequest, Quota, SetQuotaRequest, UsageEntry, UsageRequest,
};

use super::members::{Admin, ask_any};
use super::report::{Cell, Report};
use crate::commands::users::NoArguments;
use crate::connection::{self, Kind};
use crate::options::Options;
use crate::{Failure, WithOptions, exit};

/// The subcommands of `quota`.
#[derive(Debug, clap::Subcommand)]
pub enum QuotaCommand {
    /// Limit the number and the size of the current keys with a prefix
    Set(WithOptions<SetArguments>),
    /// Limit the writes per second of a user, at each member
    SetRate(WithOptions<RateArguments>),
    /// Remove the quota of a prefix
    Remove(WithOptions<NameArguments>),
    /// Remove the write rate of a user
    RemoveRate(WithOptions<NameArguments>),
    /// List the quotas with their usage, and the write rates
    List(WithOptions<NoArguments>),
}

/// Arguments of `quota set`.
#[derive(Clone, Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("limits").required(true).multiple(true))]
pub struct SetArguments {
    /// The prefix. A limit that is not given stays as it is
    prefix: OsString,
    /// The maximum number of keys, or "unlimited"
    #[arg(long, value_name = "COUNT", value_parser = count_limit, group = "limits")]
    keys: Option<Limit>,
    /// The maximum size of the keys and their values, such as 500MB or 1.5GiB, or "unlimited"
    #[arg(long, value_name = "SIZE", value_parser = size_limit, group = "limits")]
    bytes: Option<Limit>,
    /// Set the quota even if the prefix has only znodes, which it does not limit
    #[arg(long)]
    force: bool,
}

/// Arguments of `quota set-rate`.
#[derive(Clone, Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("limits").required(true).multiple(true))]
pub struct RateArguments {
    /// The user; for ZooKeeper's clients sasl:NAME, x509:SUBJECT or digest:NAME. A limit that is
    /// not given stays as it is
    name: String,
    /// The maximum number of writes per second, or "unlimited"
    #[arg(long, value_name = "COUNT", value_parser = count_limit, group = "limits")]
    writes: Option<Limit>,
    /// The maximum size of the writes per second, such as 1MB, or "unlimited"
    #[arg(long, value_name = "SIZE", value_parser = size_limit, group = "limits")]
    bytes: Option<Limit>,
    /// Set the rate even if there is no such user, as for the common name of a certificate
    #[arg(long)]
    force: bool,
}

/// Arguments of `quota remove` and `quota remove-rate`.
#[derive(Clone, Debug, clap::Args)]
pub struct NameArguments {
    /// The prefix or the user
    name: OsString,
}

/// A new limit; `None` lifts it.
#[derive(Clone, Copy, Debug)]
struct Limit(Option<u64>);

const UNLIMITED: &str = "unlimited";

fn count_limit(text: &str) -> Result<Limit, &'static str> {
    let count = (text != UNLIMITED).then(|| text.parse()).transpose();
    count.map(Limit).map_err(|_| "expected a whole number, or \"unlimited\"")
}

fn size_limit(text: &str) -> Result<Limit, &'static str> {
    (text != UNLIMITED).then(|| size(text)).transpose().map(Limit)
}

/// Parses a size with an optional decimal or binary unit, and rounds it down to whole bytes.
fn size(text: &str) -> Result<u64, &'static str> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text[number.len()..].to_ascii_lowercase();
    let factor: u64 = match unit.strip_suffix('b').unwrap_or(&unit) {
        "" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "t" => 1_000_000_000_000,
        "ki" => 1 << 10,
        "mi" => 1 << 20,
        "gi" => 1 << 30,
        "ti" => 1 << 40,
        _ => return Err("expected a unit such as kB, MB, GB, KiB, MiB or GiB, or \"unlimited\""),
    };
    let (whole, fraction) = number.trim().split_once('.').unwrap_or((number.trim(), ""));
    if factor == 1 && !fraction.is_empty() {
        return Err("expected a whole number of bytes");
    }
    let scale = || {
        let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
        let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
        (digits.checked_mul(factor.into())? / divisor).try_into().ok()
    };
    scale().ok_or("expected a size such as 500MB or 1.5GiB")
}

/// Runs `tenure quota`.
pub(crate) async fn run(command: QuotaCommand) -> Result<(), Failure> {
    let named = |kind: QuotaKind, name: OsString| Quota {
        kind: kind.into(),
        name: name.into_encoded_bytes().into(),
        ..Quota::default()
    };
    match command {
        QuotaCommand::Set(WithOptions { arguments, options }) => {
            let quota = named(QuotaKind::Prefix, arguments.prefix);
            if !arguments.force {
                refuse_znodes(&options, quota.name.clone()).await?;
            }
            change(&options, quota, arguments.keys, arguments.bytes).await
        }
        QuotaCommand::SetRate(WithOptions { arguments, options }) => {
            if !arguments.force {
                require_user(&options, &arguments.name).await?;
            }
            let quota = named(QuotaKind::User, arguments.name.into());
            change(&options, quota, arguments.writes, arguments.bytes).await
        }
        QuotaCommand::Remove(it) => {
            set(&it.options, named(QuotaKind::Prefix, it.arguments.name)).await
        }
        QuotaCommand::RemoveRate(it) => {
            set(&it.options, named(QuotaKind::User, it.arguments.name)).await
        }
        QuotaCommand::List(it) => {
            let report = Report::new(&it.options)?;
            show(
                report,
                &list(&it.options).await?,
                "There are no quotas or write rates that you may see.",
            )
        }
    }
}

async fn refuse_znodes(options: &Options, prefix: Bytes) -> Result<(), Failure> {
    let request = UsageRequest { prefix, ..UsageRequest::default() };
    let usage =
        ask_any(options, Kind::Read, async |mut admin: Admin| admin.usage(request.clone()).await)
            .await?;
    let has_any = |entries: &[UsageEntry]| entries.first().is_some_and(|total| total.keys > 0);
    if has_any(&usage.znodes) && !has_any(&usage.keys) {
        let message = "this prefix has only znodes, and this command limits only keys\n\
                       For znodes, use zkCli's setquota and the members' \
                       --zookeeper-enforce-quota. --force limits future keys.";
        return Err(Failure::new(exit::ERROR, message));
    }
    Ok(())
}

async fn require_user(options: &Options, name: &str) -> Result<(), Failure> {
    if ["sasl:", "x509:", "digest:"].iter().any(|scheme| name.starts_with(scheme)) {
        if name.contains(" + ") || name.contains('%') {
            let message = "no client would have this name\nGive one identity, without the \
                           percent-encoding of `-w json`. --force takes the name as it is.";
            return Err(Failure::new(exit::ERROR, message));
        }
        return Ok(());
    }
    let exists = async |connection| match AuthClient::new(connection)
        .user_get(AuthUserGetRequest { name: name.into() })
        .await
    {
        Err(status) if ApiError::from_message(status.message()) == Some(ApiError::UserNotFound) => {
            Ok(false)
        }
        result => result.map(|_| true),
    };
    if connection::request(options, Kind::Read, exists).await? {
        return Ok(());
    }
    let hint = "A rate needs a client that has logged in. Use the name that `tenure top` shows, or \
                --force for a certificate without a user.";
    Err(Failure::new(exit::ERROR, format!("there is no user {name}\n{hint}")))
}

/// Sets the given limits of `quota`, and keeps the others. `SetQuota` itself replaces both.
async fn change(
    options: &Options,
    mut quota: Quota,
    count: Option<Limit>,
    bytes: Option<Limit>,
) -> Result<(), Failure> {
    let is_same = |it: &Quota| it.kind == quota.kind && it.name == quota.name;
    let current = list(options).await?.into_iter().find(is_same).unwrap_or_default();
    quota.max_count = count.map_or(current.max_count, |it| it.0);
    quota.max_bytes = bytes.map_or(current.max_bytes, |it| it.0);
    set(options, quota).await
}

async fn set(options: &Options, quota: Quota) -> Result<(), Failure> {
    let report = Report::new(options)?;
    let request = SetQuotaRequest { quota: Some(quota.clone()) };
    ask_any(options, Kind::Write, async |mut admin: Admin| admin.set_quota(request.clone()).await)
        .await?;
    let mut quotas = list(options).await?;
    quotas.retain(|it| it.kind == quota.kind && it.name == quota.name);
    show(report, &quotas, "Removed")
}

async fn list(options: &Options) -> Result<Vec<Quota>, Failure> {
    let list = async |mut admin: Admin| admin.list_quotas(ListQuotasRequest {}).await;
    Ok(ask_any(options, Kind::Read, list).await?.quotas)
}

fn show(mut report: Report, quotas: &[Quota], if_empty: &str) -> Result<(), Failure> {
    let of_kind = |kind| quotas.iter().filter(move |it| it.kind() == kind);
    let max_count = |it: &Quota| it.max_count.map_or(Cell::None, Cell::Count);
    let max_bytes = |it: &Quota| it.max_bytes.map_or(Cell::None, Cell::Bytes);
    for (kind, table, [name, count, max]) in [
        (QuotaKind::Prefix, "prefixes", ["prefix", "keys", "max_keys"]),
        (QuotaKind::Subtree, "subtrees", ["subtree", "znodes", "max_znodes"]),
    ] {
        let row = |it: &Quota| {
            vec![
                (name, Cell::name(&it.name)),
                (count, Cell::Count(it.count)),
                (max, max_count(it)),
                ("bytes", Cell::Bytes(it.bytes)),
                ("max_bytes", max_bytes(it)),
            ]
        };
        report.table(table, of_kind(kind).map(row));
    }
    let row = |it: &Quota| {
        vec![
            ("user", Cell::name(&it.name)),
            ("writes_per_second", max_count(it)),
            ("bytes_per_second", max_bytes(it)),
        ]
    };
    report.table("users", of_kind(QuotaKind::User).map(row));
    if quotas.is_empty() {
        report.say(if_empty);
    }
    report.print()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_may_have_a_fraction() {
        for (text, bytes) in [
            ("1.5GB", 1_500_000_000),
            ("4.1 kB", 4100),
            ("0.5KiB", 512),
            ("1.1KiB", 1126),
            ("7", 7),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for text in ["1.5", "GB", ".GB", "1.2.3MB", "-1MB", "1XB", "99999999999999GB"] {
            assert!(size(text).is_err(), "{text}");
        }
    }
}
