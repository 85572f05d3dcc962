//! Checks the member's own TLS certificates, and reports their expiry in the log and to the
//! metrics.
//!
//! An expired certificate does not stop the member: its connections stay open, and a new file takes
//! effect without a restart.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tenure_backup::Timestamp;
use tenure_etcd::ReadValidity;
use tenure_net::Url;
use tenure_net::tls::{Certificate, Tls, TlsError};
use tenure_service::Running;

use crate::config::Config;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const HOUR_S: i64 = 3600;
const DAY_S: i64 = 24 * HOUR_S;
/// The longest time before an expiry at which warnings begin. `TenureCertificateExpiresSoon` in the
/// packaged alerts has the same rule.
const MAX_NOTICE_S: i64 = 30 * DAY_S;
/// Warnings begin only in the last tenth of a certificate's lifetime, because tools that renew
/// short-lived certificates do so before that.
const NOTICE_DIVISOR: i64 = 10;

impl Config {
    /// Loads the TLS files of the client ports and of the peer port, as a member does at its start.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read, or the member cannot use its content.
    pub fn check_tls_files(&self) -> Result<(), TlsError> {
        for settings in [&self.client_tls, &self.peer_tls] {
            Tls::for_urls(settings, &self.tls_protocol_with_flag_names(), &[])?;
        }
        check_peer_client_certificate(self)
    }
}

/// Fails if peers with this member's settings would take its `--peer-client-cert-file` for an
/// application's certificate.
///
/// Otherwise a rolling upgrade, or a migration from etcd, would go through: each restarted member
/// dials those that do not check yet, until the last of them stops.
pub(crate) fn check_peer_client_certificate(config: &Config) -> Result<(), TlsError> {
    let is_encrypted = config.listen_peer_urls.iter().any(Url::is_encrypted);
    let file = config.peer_tls.client_cert_file.as_deref().filter(|_| is_encrypted);
    let Some(file) = file else { return Ok(()) };
    let tls = Tls::for_urls(&config.peer_tls, &config.tls_protocol_with_flag_names(), &[])?;
    let own = tls.certificates();
    let Some((client, server)) = own.client.first().zip(own.server.first()) else { return Ok(()) };
    // A restart needs no advertised URL, but the server certificate names the host too.
    let advertised = config.initial_advertise_peer_urls.iter().flatten().map(Url::host);
    let names = advertised.chain(server.dns_names()).map(|name| name.replace('*', "any"));
    if tls.is_of_member(client, names.chain(server.addresses().map(|it| it.to_string()))) {
        return Ok(());
    }
    let why = "the peers would refuse this certificate, because it does not name this member's \
               peer host, and its CA also issues the certificates of clients. Add the host to it, \
               or set --peer-cert-allowed-cn on all members";
    Err(TlsError::new(file, &why))
}

/// The certificates of the client ports and of the peer port.
#[derive(Clone)]
pub(crate) struct MemberCertificates {
    client: Option<Arc<Tls>>,
    peer: Arc<Tls>,
}

impl MemberCertificates {
    pub(crate) fn new(client: Option<Arc<Tls>>, peer: Arc<Tls>) -> MemberCertificates {
        MemberCertificates { client, peer }
    }

    /// Returns the callback from which the metrics read the validity periods.
    pub(crate) fn for_metrics(self) -> ReadValidity {
        Arc::new(move || {
            let earliest = self.by_use().into_iter().filter_map(|(usage, certificates)| {
                let periods = certificates.iter().map(Certificate::validity_s);
                Some((usage, periods.min_by_key(|period| *period.end())?))
            });
            earliest.collect()
        })
    }

    /// Spawns the task that logs the warnings, if the member has any certificate.
    pub(crate) fn start_warnings(&self, running: &mut Running) {
        if self.by_use().iter().all(|(_, certificates)| certificates.is_empty()) {
            return;
        }
        let certificates = self.clone();
        let host = running.service().host().clone();
        running.spawn(Box::pin(async move {
            let mut throttle = Throttle::default();
            loop {
                certificates.warn(&mut throttle, host.unix_time().as_secs() as i64);
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }));
    }

    /// Logs the worst problem of each use, so that a large CA file gives only one line.
    fn warn(&self, throttle: &mut Throttle, now_s: i64) {
        for (usage, certificates) in self.by_use() {
            let worst = certificates
                .iter()
                .filter_map(|it| Some((Problem::find(&it.validity_s(), now_s)?, it)))
                .min_by_key(|(problem, it)| (*problem, *it.validity_s().end()));
            let Some((problem, certificate)) = worst else { continue };
            let (start_s, end_s) = certificate.validity_s().into_inner();
            if throttle.admit(usage, problem, now_s) {
                tracing::warn!(
                    subject = certificate.distinguished_name(),
                    "use" = usage,
                    not_before = %timestamp(start_s),
                    not_after = %timestamp(end_s),
                    "{}",
                    problem.message()
                );
            }
        }
    }

    /// Returns the certificates in force, by the value of the label `use`.
    fn by_use(&self) -> Vec<(&'static str, Vec<Certificate>)> {
        let peer = self.peer.certificates();
        let mut all = vec![
            ("peer", peer.server.clone()),
            ("peer_client", peer.client.clone()),
            ("peer_ca", peer.authorities.clone()),
        ];
        // `--client-cert-file` is left out, since a member never connects to a client port.
        if let Some(client) = self.client.as_deref().map(Tls::certificates) {
            all.push(("client", client.server.clone()));
            all.push(("client_ca", client.authorities.clone()));
        }
        all
    }
}

fn timestamp(unix_s: i64) -> Timestamp {
    Timestamp::from_unix(Duration::from_secs(unix_s.try_into().unwrap_or(0)))
}

/// The reason for a warning about a certificate, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    Expired,
    NotYetValid,
    ExpiresSoon,
}

impl Problem {
    fn find(validity_s: &RangeInclusive<i64>, now_s: i64) -> Option<Problem> {
        let left_s = validity_s.end() - now_s;
        let lifetime_s = validity_s.end() - validity_s.start();
        if left_s < 0 {
            Some(Problem::Expired)
        } else if now_s < *validity_s.start() {
            Some(Problem::NotYetValid)
        } else {
            (left_s < MAX_NOTICE_S.min(lifetime_s / NOTICE_DIVISOR)).then_some(Problem::ExpiresSoon)
        }
    }

    fn message(self) -> &'static str {
        match self {
            Problem::Expired => "TLS certificate has expired",
            Problem::NotYetValid => "TLS certificate is not valid yet",
            Problem::ExpiresSoon => "TLS certificate expires soon",
        }
    }
}

/// The rate limit of the warnings: the Unix time at which each problem of each use was last logged.
#[derive(Default)]
struct Throttle(BTreeMap<(&'static str, Problem), i64>);

impl Throttle {
    fn admit(&mut self, usage: &'static str, problem: Problem, now_s: i64) -> bool {
        let interval_s = if problem == Problem::ExpiresSoon { DAY_S } else { HOUR_S };
        // The wall clock may have been set back.
        let is_due =
            self.0.get(&(usage, problem)).is_none_or(|last_s| (now_s - last_s).abs() >= interval_s);
        if is_due {
            self.0.insert((usage, problem), now_s);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notice_depends_on_the_lifetime() {
        for (lifetime_s, notice_s) in [(HOUR_S, 360), (3650 * DAY_S, 30 * DAY_S)] {
            let at = |now_s| Problem::find(&(0..=lifetime_s), now_s);
            assert_eq!(at(-1), Some(Problem::NotYetValid));
            assert_eq!([at(0), at(lifetime_s - notice_s)], [None; 2]);
            assert_eq!(at(lifetime_s - notice_s + 1), Some(Problem::ExpiresSoon));
            assert_eq!(at(lifetime_s + 1), Some(Problem::Expired));
        }
    }

    #[test]
    fn a_warning_is_repeated_daily_and_hourly_after_the_expiry() {
        let mut throttle = Throttle::default();
        for (problem, count) in [(Problem::ExpiresSoon, 2), (Problem::Expired, 48)] {
            let times = (0..2 * DAY_S).step_by(10);
            assert_eq!(
                times.filter(|&now_s| throttle.admit("peer", problem, now_s)).count(),
                count
            );
        }
    }
}
