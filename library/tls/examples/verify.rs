//! `verify CA_FILE CHAIN_FILE…` prints, for each client certificate chain (PEM, leaf first),
//! whether lenient verification and strict verification accept it.

use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use tenure_tls::Verifier;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut files = std::env::args().skip(1);
    let trusted = files.next().ok_or("usage: [NOW=UNIX_TIME] verify CA_FILE CHAIN_FILE…")?;
    let seconds = std::env::var("NOW").ok().map(|now| now.parse()).transpose()?;
    let now = seconds
        .map_or_else(UnixTime::now, |it| UnixTime::since_unix_epoch(Duration::from_secs(it)));
    for file in files {
        let chain = CertificateDer::pem_file_iter(&file)?.collect::<Result<Vec<_>, _>>()?;
        let (leaf, intermediates) = chain.split_first().ok_or("there is no certificate")?;
        print!("{file}");
        for is_strict in [false, true] {
            match Verifier::from_file(trusted.as_ref())?.strict(is_strict).verify_client_cert(
                leaf,
                intermediates,
                now,
            ) {
                Ok(_) => print!("\taccepted"),
                Err(error) => print!("\t{error}"),
            }
        }
        println!();
    }
    Ok(())
}
