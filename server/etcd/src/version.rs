//! The versions that this server reports.

use tenure_store::ApiVersion;

/// Tenure's own version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The version of etcd whose API is served. Clients parse it as three numbers.
pub const API_VERSION: &str = "3.7.3";
/// The version that is reported as etcd's cluster and storage version: the API version with the
/// patch number 0.
pub(crate) const STORAGE_VERSION: &str = "3.7.0";
/// The major and minor numbers of the cluster version.
pub(crate) const CLUSTER_VERSION: ApiVersion = ApiVersion { major: 3, minor: 7 };

/// Returns the version to report as the cluster and storage version: the target of an enabled
/// downgrade, or else `STORAGE_VERSION`.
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
