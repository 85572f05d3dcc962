//! The versions that this server reports.

use tenure_store::ApiVersion;

/// Tenure's own.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The version of etcd whose API is served. Clients parse it as three numbers.
pub const API_VERSION: &str = "3.7.3";
/// What etcd calls the version of the cluster and of the storage: the API's, without the patch
/// number.
pub(crate) const STORAGE_VERSION: &str = "3.7.0";
/// The cluster version as numbers.
pub(crate) const CLUSTER_VERSION: ApiVersion = ApiVersion { major: 3, minor: 7 };

/// What is reported as the version of the cluster and the storage: an announced downgrade counts as
/// done.
pub(crate) fn storage_version(downgrade: Option<ApiVersion>) -> String {
    let ApiVersion { major, minor } = downgrade.unwrap_or(CLUSTER_VERSION);
    format!("{major}.{minor}.0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_version_matches_the_api_version() {
        assert_eq!(storage_version(None), STORAGE_VERSION);
        assert_eq!(API_VERSION.rsplit_once('.').map(|it| it.0), STORAGE_VERSION.strip_suffix(".0"));
    }
}
