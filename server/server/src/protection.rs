//! Compares what the ZooKeeper port demands of its clients with what the etcd port demands.

use tenure_net::Url;
use tenure_service::ZnodeProtection;
use tenure_zookeeper::Scheme;

use crate::config::Config;

impl Config {
    /// Returns the znodes that an anonymous client of the etcd port could not read at this member's
    /// ZooKeeper port. A member without that port cannot know what the other members demand.
    pub(crate) fn znode_protection(&self) -> ZnodeProtection {
        let options = self.zookeeper_options();
        let schemes = &options.required_schemes;
        let admits = |scheme| schemes.is_empty() || schemes.contains(&scheme);
        // Every client has an address, and can make up a digest.
        let admits_anybody = admits(Scheme::Ip) || admits(Scheme::Digest);
        let mut etcd_urls = self.listen_client_urls.iter().chain(&self.listen_client_http_urls);
        let has_certificate =
            self.client_tls.trusted_ca_file.is_some() && etcd_urls.all(Url::is_encrypted);
        let needs_certificate = options.needs_certificates()
            && self.listen_zookeeper_urls.iter().all(|address| address.url().is_encrypted());
        let is_admitted = if self.listen_zookeeper_urls.is_empty() {
            false
        } else if has_certificate {
            admits_anybody || admits(Scheme::X509)
        } else {
            admits_anybody && !needs_certificate
        };
        if options.expose_znodes || is_admitted && options.skip_acl {
            ZnodeProtection::Nothing
        } else if is_admitted {
            ZnodeProtection::Acls
        } else {
            ZnodeProtection::All
        }
    }
}
