//! Maps the library's options to the server's command-line flags, for errors and log lines.

use tenure_net::tls::TlsOptionNames;
use tenure_runtime::OptionNames;

/// The command-line flag for each option of `tenure_runtime`, so that the library's errors and log
/// lines name the flag that the user has to change.
pub const FLAG_NAMES: OptionNames = OptionNames {
    name: "--name",
    data_dir: "--data-dir",
    log_dir: "--wal-dir",
    initial_cluster: "--initial-cluster",
    initial_cluster_token: "--initial-cluster-token",
    initial_advertise_peer_urls: "--initial-advertise-peer-urls",
    listen_peer_urls: "--listen-peer-urls",
    join_existing: "--initial-cluster-state existing",
    bootstrap_with_majority: "--bootstrap-with-majority",
    force_new_cluster: "--force-new-cluster",
};

/// The command-line flag for each TLS setting that errors and log lines refer to.
pub(crate) const TLS_FLAG_NAMES: TlsOptionNames = TlsOptionNames {
    cipher_suites: "--cipher-suites",
    skip_address_check: "--peer-skip-client-san-verification",
};

#[cfg(test)]
mod tests {
    use tenure_runtime::Options;

    use super::*;

    #[test]
    fn an_error_names_flags_and_quotes_user_data_unchanged() {
        let options = Options::new("Options::name", "/nonexistent", "a=http://127.0.0.1:1");
        let error = options.option_names(&FLAG_NAMES).check().expect_err("it is not listed");
        assert_eq!(
            error.to_string(),
            "couldn't find local name \"Options::name\" in the initial cluster configuration (a): \
             check --name and --initial-cluster"
        );
    }
}
