//! Logs the warnings about space, each with the prefixes that take the most of it.

use tenure_kv::KvReplica;
use tenure_usage::{Entry, Query, escape};
use tokio::sync::mpsc::Receiver;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::member::no_space_alarm::SpaceWarning;
use crate::requests::space::SpaceReport;
use crate::service::Service;

/// The pause after a scan, as a multiple of its duration. The usage may cross a limit very often.
const PAUSE_PER_SCAN: u32 = 10;

/// Logs each warning until the member stops.
pub(crate) async fn run(service: Service, mut warnings: Receiver<SpaceWarning>) {
    while let Some(warning) = warnings.recv().await {
        let began = Instant::now();
        let largest = largest_prefixes(&service).await.unwrap_or_default();
        match warning {
            SpaceWarning::QuotaLow { percent } => {
                tracing::info!(percent, "quota usage is back to normal");
            }
            SpaceWarning::QuotaHigh { percent } => tracing::warn!(
                percent,
                largest,
                "quota nearly exceeded; compact, delete keys, or raise --quota-backend-bytes"
            ),
            SpaceWarning::QuotaExceeded { percent } => tracing::warn!(
                percent,
                largest,
                "quota exceeded; raised the NOSPACE alarm and refusing puts"
            ),
            SpaceWarning::IndexFull { limit_bytes } => tracing::warn!(
                limit_bytes,
                largest,
                "the index has reached its memory limit; refusing puts. Compact, delete keys, or \
                 raise --memory-budget-bytes"
            ),
            SpaceWarning::Refused { times } => {
                tracing::warn!(largest, times, "refused a write with NOSPACE; see `tenure du`");
            }
        }
        sleep(began.elapsed() * PAUSE_PER_SCAN).await;
    }
}

async fn largest_prefixes(service: &Service) -> Result<String, Error> {
    let state = service.member().inspect(|replica| replica.store().snapshot()).await?;
    let query = Query { prefix: Vec::new(), separator: b'/', depth: 2, limit: 5 };
    let report = service.pool().run(move || SpaceReport::new(&state, &query, true)).await?;
    let keys = report.keys.iter().skip(1).map(|Entry { name, size, .. }| {
        format!("{} {} live + {} history bytes", escape(name), size.live_bytes, size.history_bytes)
    });
    let znodes = report.znodes.iter().skip(1).map(|Entry { name, size, .. }| {
        format!("znodes {} {} bytes", escape(name), size.live_bytes)
    });
    Ok(keys.chain(znodes).collect::<Vec<_>>().join(", "))
}
