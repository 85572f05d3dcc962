//! The connection options for a destination cluster, which a command writes to while it reads from
//! the cluster in `--endpoints`.

use std::sync::OnceLock;

use super::boolean::GoBool;
use super::discovery::DiscoveryOptions;
use super::options::Options;
use super::tls::TlsOptions;

/// The flags for connecting to the destination cluster.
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
    /// Allow plain text for a destination without a scheme, if no certificates are given
    #[arg(long, go_bool = true)]
    dest_insecure_transport: bool,
}

impl DestinationOptions {
    /// Builds the client options for the cluster that `make-mirror` copies to, at the
    /// comma-separated `endpoints`. The timeouts and size limits are copied from `source`.
    pub(crate) fn options(self, endpoints: &str, source: &Options) -> Options {
        Options {
            endpoints: endpoints.split(',').map(str::to_owned).collect(),
            discovery: DiscoveryOptions::default(),
            user: self.dest_user,
            password: self.dest_password,
            password_from_file: None,
            prompted_password: OnceLock::new(),
            tls: TlsOptions {
                authorities: self.dest_cacert,
                certificate: self.dest_cert,
                key: self.dest_key,
                insecure_skip_tls_verify: false,
                insecure_transport: self.dest_insecure_transport,
            },
            ..source.clone()
        }
    }
}
