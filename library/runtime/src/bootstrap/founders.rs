//! A new member's view of the other initial members (founders), before their cluster has begun.
//!
//! The replica decides when the cluster may begin.

use std::sync::Weak;
use std::time::Duration;

use tenure_net::tls::Tls;
use tenure_replica::{MemberInfo, OptionNames, Replica};
use tokio::time::{sleep, timeout};

use super::join::{RESPONSE_TIMEOUT, ask};
use crate::error::StartError;
use crate::event_loop::requests::Request;
use crate::options::{BOOTSTRAP_TIMEOUT, Options};
use crate::shared::Shared;

/// The time between two reports of the founders that are missing.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Whether a start with `options` could begin an empty cluster: the member is a founder without
/// data, and no other founder reports that their cluster exists.
///
/// # Errors
///
/// Fails if the options or the TLS files are invalid.
pub async fn begins_empty_cluster(options: &Options) -> Result<bool, StartError> {
    if options.is_bootstrapped() || options.join_existing {
        return Ok(false);
    }
    let founders = options.founders()?;
    let tls = Tls::for_urls(&options.tls, &options.tls_protocol, &options.listen_urls()?)?;
    for url in founders.others_urls() {
        let response = timeout(RESPONSE_TIMEOUT, ask(url, &options.host, &tls, false)).await;
        if let Ok(Ok(members)) = response
            && members.cluster_id == founders.cluster_id()
            && members.history.id.is_some()
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Logs the founders for which the member waits, until there are none or the member has stopped.
pub(crate) async fn report_awaited(shared: Weak<Shared>, names: &'static OptionNames) {
    sleep(BOOTSTRAP_TIMEOUT).await;
    while let Some(awaited) = awaited_names(&shared).await.filter(|it| !it.is_empty()) {
        tracing::warn!(
            waiting_for = awaited.join(","),
            "a new cluster begins only when all its initial members have responded, because one of \
             them may have the data of an earlier cluster. Start them. If no member has ever had \
             data, {} lets a majority begin without the others",
            names.bootstrap_with_majority
        );
        sleep(REPORT_INTERVAL).await;
    }
}

async fn awaited_names(shared: &Weak<Shared>) -> Option<Vec<String>> {
    let names = |replica: &Replica| {
        let name = |id| MemberInfo::from_configuration(replica.node().configuration(), id).name;
        replica.awaited_founders().into_iter().map(name).collect()
    };
    shared.upgrade()?.query(Request::Inspect, names).await.ok()
}
