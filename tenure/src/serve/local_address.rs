//! etcd's feature gate `SetMemberLocalAddr`: connect to peers from the advertised address, which
//! their firewalls and this member's certificate name.

use std::net::IpAddr;

use tenure_server::{ConfigError, Host, Url};

use super::etcd_flags::{LOCAL_ADDRESS, is_enabled};

/// Returns the host for a member with these feature gates and advertised peer URLs. Fails if the
/// member is to connect from an address that the machine does not have.
pub(super) fn host(gates: Option<&str>, advertised: &[Url]) -> Result<Host, ConfigError> {
    if !gates.is_some_and(|gates| is_enabled(gates, LOCAL_ADDRESS)) {
        return Ok(Host::default());
    }
    let mut addresses = advertised.iter().filter_map(|url| url.host().parse::<IpAddr>().ok());
    match addresses
        .find(|address| !address.is_loopback() && !address.to_canonical().is_unspecified())
    {
        Some(address) if tenure_net::tcp::is_local(address) => {
            Ok(Host::default().with_local_address(address))
        }
        Some(address) => Err(ConfigError::ForeignLocalAddress(address)),
        // etcd starts too, and `AllAlpha` may have enabled the gate.
        None => {
            tracing::warn!(
                "{LOCAL_ADDRESS} has no effect: --initial-advertise-peer-urls needs a non-loopback \
                 IP address"
            );
            Ok(Host::default())
        }
    }
}
