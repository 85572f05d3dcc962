//! The checks on a remote certificate in addition to its CA: it must not be revoked, and must have
//! an allowed name.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustls::pki_types::CertificateDer;
use tenure_tls::{Certificate, Policy, TlsError, revoked_serial_numbers};

use crate::tls_settings::TlsSettings;

#[derive(Debug)]
pub(super) struct Rules {
    allowed_cns: Vec<String>,
    allowed_hostnames: Vec<String>,
    /// The serial numbers of revoked certificates. As in etcd, the CA that revoked them is ignored.
    revoked: Mutex<BTreeSet<Vec<u8>>>,
}

impl Rules {
    pub(super) fn read(settings: &TlsSettings) -> Result<Rules, TlsError> {
        let TlsSettings { allowed_cns, allowed_hostnames, crl_file, .. } = settings;
        let revoked =
            crl_file.as_deref().map(revoked_serial_numbers).transpose()?.unwrap_or_default();
        Ok(Rules {
            allowed_cns: allowed_cns.clone(),
            allowed_hostnames: allowed_hostnames.clone(),
            revoked: Mutex::new(revoked),
        })
    }

    /// Reloads the CRL file, and keeps the previous list if that fails.
    pub(super) fn reload_crl(&self, settings: &TlsSettings) {
        if let Some(Ok(revoked)) = settings.crl_file.as_deref().map(revoked_serial_numbers) {
            *self.revoked() = revoked;
        }
    }

    fn revoked(&self) -> MutexGuard<'_, BTreeSet<Vec<u8>>> {
        self.revoked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Policy for Rules {
    fn check(&self, chain: &[CertificateDer<'_>]) -> Result<(), String> {
        // The message begins with the same words as etcd's.
        let refuse = |why: &str| Err(format!("client certificate authentication failed: {why}"));
        let chain: Result<Vec<_>, _> =
            chain.iter().map(|certificate| Certificate::parse(certificate)).collect();
        let chain = chain?;
        if let Some(revoked) = chain.iter().find(|it| self.revoked().contains(it.serial_number())) {
            let digits: Vec<String> =
                revoked.serial_number().iter().map(|byte| format!("{byte:02X}")).collect();
            return refuse(&format!(
                "the certificate with the serial number {} is revoked",
                digits.join(":")
            ));
        }
        let Some(own) = chain.first() else { return Ok(()) };
        let name = own.common_name().unwrap_or_default();
        if !self.allowed_cns.is_empty() && !self.allowed_cns.iter().any(|allowed| allowed == name) {
            return refuse(&format!("the certificate's common name {name:?} is not allowed"));
        }
        if !self.allowed_hostnames.is_empty()
            && !self.allowed_hostnames.iter().any(|host| own.is_for(host))
        {
            return refuse("the certificate matches none of the allowed host names");
        }
        Ok(())
    }
}
