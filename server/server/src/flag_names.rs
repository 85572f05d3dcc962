//! Replaces the library's option names in messages with the server's flag names.

use std::borrow::Cow;

/// The library's option names, each with the server's flag. A name must come before any name that
/// is a prefix of it.
const FLAGS: [(&str, &str); 11] = [
    ("Options::force_new_cluster", "--force-new-cluster"),
    ("Options::join_existing", "--initial-cluster-state existing"),
    ("Options::initial_cluster_token", "--initial-cluster-token"),
    ("Options::initial_cluster", "--initial-cluster"),
    ("Options::initial_advertise_peer_urls", "--initial-advertise-peer-urls"),
    ("Options::listen_peer_urls", "--listen-peer-urls"),
    ("Options::name", "--name"),
    ("Options::data_dir", "--data-dir"),
    ("Options::log_dir", "--wal-dir"),
    ("TlsSettings::check_address = false", "--peer-skip-client-san-verification"),
    ("TlsProtocol::cipher_suites", "--cipher-suites"),
];

/// Returns `message` with the library's option names replaced by the server's flags.
pub fn with_flag_names(message: &str) -> Cow<'_, str> {
    FLAGS.iter().fold(message.into(), |message, (option, flag)| {
        if message.contains(option) { message.replace(option, flag).into() } else { message }
    })
}
