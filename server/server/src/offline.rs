//! Operations on the data directory of a member that is not running.

use std::pin::Pin;

use tenure_kv::Kv;
use tenure_runtime::raft::EntryId;
use tenure_runtime::unstable::{Recovered, inherit};
use tenure_runtime::{NodeId, StartError};

use crate::config::Config;

/// The future of an operation, boxed so that it is compiled in this crate (ADR 34).
type Operation<'a, T> = Pin<Box<dyn Future<Output = Result<T, StartError>> + 'a>>;

/// Bootstraps, joins or forces a cluster as a start with `config` would, but does not run the
/// member. Returns the member's id.
///
/// # Errors
///
/// The future fails if a start would fail.
pub fn initialize(config: &Config) -> Operation<'_, NodeId> {
    let options = config.member_options();
    let machine = Kv::default().with_keep_leases(config.keep_leases);
    Box::pin(config.host.off_thread(async {
        let recovered = Box::pin(Recovered::open(options, machine)).await?;
        Ok(recovered.replica().identity().member_id)
    }))
}

/// Returns the last entry of the member's log, and whether the member is in the configuration at
/// that entry.
///
/// # Errors
///
/// The future fails if the data directory is in use, or cannot be recovered.
pub fn read_log_end(config: &Config) -> Operation<'_, (EntryId, bool)> {
    let options = config.member_options();
    Box::pin(config.host.off_thread(async move {
        let stopped = inherit::read_stopped(&options, Kv::default())?;
        Ok((stopped.last, stopped.configuration.is_member(stopped.identity.member_id)))
    }))
}
