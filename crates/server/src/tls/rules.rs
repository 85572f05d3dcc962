//! What a certificate needs besides a trusted authority: it must not be revoked, and must have an allowed name.

use std::collections::BTreeSet;
use std::io;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use tenure_tls::{TlsError, read};
use x509_cert::Certificate;
use x509_cert::crl::CertificateList;
use x509_cert::der::Decode;

use super::names::{common_name, is_for};
use super::settings::TlsSettings;

pub(super) struct Rules {
    allowed_cns: Vec<String>,
    allowed_hostnames: Vec<String>,
    /// The serial numbers of revoked certificates. As in etcd, it does not matter which authority has revoked them.
    revoked: BTreeSet<Vec<u8>>,
}

impl Rules {
    pub(super) fn read(settings: &TlsSettings) -> Result<Rules, TlsError> {
        let TlsSettings { allowed_cns, allowed_hostnames, crl_file, .. } = settings;
        let mut revoked = BTreeSet::new();
        if let Some(file) = crl_file {
            let bytes = read(file)?;
            let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&bytes).collect();
            let mut lists = lists.map_err(|error| TlsError::new(file, &error))?;
            if lists.is_empty() {
                lists.push(bytes.into());
            }
            for list in &lists {
                let list = CertificateList::from_der(list).map_err(|error| TlsError::new(file, &error))?;
                let numbers = list.tbs_cert_list.revoked_certificates.into_iter().flatten();
                revoked.extend(numbers.map(|revoked| revoked.serial_number.as_bytes().to_vec()));
            }
        }
        Ok(Rules { allowed_cns: allowed_cns.clone(), allowed_hostnames: allowed_hostnames.clone(), revoked })
    }

    /// Checks the certificates that the other side has shown: its own first.
    pub(super) fn check(&self, chain: &[CertificateDer<'_>]) -> io::Result<()> {
        let refuse = |why: String| Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        if !self.revoked.is_empty() {
            for certificate in chain {
                let certificate = Certificate::from_der(certificate).map_err(io::Error::other)?;
                let number = certificate.tbs_certificate.serial_number;
                if self.revoked.contains(number.as_bytes()) {
                    return refuse(format!("the certificate with the serial number {number} is revoked"));
                }
            }
        }
        let Some(own) = chain.first() else { return Ok(()) };
        if !self.allowed_cns.is_empty() {
            let name = common_name(own).unwrap_or_default();
            if !self.allowed_cns.contains(&name) {
                return refuse(format!("the certificate's common name {name:?} is not an allowed one"));
            }
        }
        if !self.allowed_hostnames.is_empty() && !self.allowed_hostnames.iter().any(|host| is_for(own, host))
        {
            return refuse("the certificate is for none of the allowed host names".to_owned());
        }
        Ok(())
    }
}
