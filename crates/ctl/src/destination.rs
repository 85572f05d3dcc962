//! Another cluster that a command writes to, besides the one in `--endpoints`.

use std::sync::OnceLock;

use super::discovery::DiscoveryOptions;
use super::options::Options;
use super::tls::TlsOptions;

/// How to connect to it.
#[allow(clippy::struct_field_names, reason = "they are flags of the command line")]
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DestinationOptions {
    /// The user to authenticate as at the destination: NAME, or NAME:PASSWORD
    #[arg(long, value_name = "NAME[:PASSWORD]", default_value = "", hide_default_value = true)]
    dest_user: String,
    /// The user's password; with it, --dest-user is the name alone
    #[arg(long, value_name = "PASSWORD", default_value = "", hide_default_value = true)]
    dest_password: String,
    /// Verify the destination's server certificates with these CAs (PEM)
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    dest_cacert: String,
    /// Client certificate for the destination (PEM)
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    dest_cert: String,
    /// Key of --dest-cert (PEM)
    #[arg(long, value_name = "FILE", default_value = "", hide_default_value = true)]
    dest_key: String,
    /// Has no effect: https:// or --dest-cacert enable TLS
    #[arg(long)]
    dest_insecure_transport: bool,
}

impl DestinationOptions {
    /// The options for requests to the destination: the timeouts and limits are those of the source.
    pub(crate) fn options(self, endpoints: &str, source: &Options) -> Options {
        Options {
            endpoints: endpoints.split(',').map(str::to_owned).collect(),
            discovery: DiscoveryOptions::default(),
            user: self.dest_user,
            password: self.dest_password,
            asked_password: OnceLock::new(),
            tls: TlsOptions::new(self.dest_cacert, self.dest_cert, self.dest_key),
            ..source.clone()
        }
    }
}
