//! The check that keeps a cluster that has lost all its data from beginning again with none.

use std::io;

use tenure_runtime::unstable::begins_empty_cluster;
use tenure_runtime::{Options, StartError};

use crate::backup::ContinuousBackup;
use crate::listing::Listing;
use crate::point::Timeline;

/// The reason why a member must not begin an empty cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BootstrapError {
    /// The backup has these timelines, so a cluster has existed before.
    #[error(
        "the data directory is empty, but the backup has data of an earlier cluster (timeline {})",
        .0.iter().map(Timeline::to_string).collect::<Vec<_>>().join(", ")
    )]
    Timelines(Vec<Timeline>),
    /// The bucket cannot be listed, so it is unknown whether a cluster has existed before.
    #[error(
        "the data directory is empty, and the backup cannot be checked for data of an earlier \
         cluster: {0}"
    )]
    List(io::Error),
    /// The member's options are invalid.
    #[error(transparent)]
    Start(#[from] StartError),
}

impl ContinuousBackup {
    /// Checks that a start with `options` would not begin an empty cluster beside this backup. Call
    /// it before each [`Member::start`](tenure_runtime::Member::start).
    ///
    /// The bucket is not contacted if the member has data, joins a cluster, or reaches another
    /// initial member that knows their cluster.
    ///
    /// # Errors
    ///
    /// Fails if the backup has a timeline, or if its bucket or directory cannot be listed.
    /// Restore from the backup, or give the new cluster another location.
    pub async fn check_bootstrap(&self, options: &Options) -> Result<(), BootstrapError> {
        if !begins_empty_cluster(options).await? {
            return Ok(());
        }
        self.check_exists().await.map_err(BootstrapError::List)?;
        let listings = Listing::group(self.list(None).await.map_err(BootstrapError::List)?);
        let timelines: Vec<Timeline> = listings.iter().map(|it| it.directory.timeline).collect();
        if timelines.is_empty() { Ok(()) } else { Err(BootstrapError::Timelines(timelines)) }
    }
}
