//! Metrics of the validity periods of the member's TLS certificates.

use std::fmt;
use std::ops::RangeInclusive;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use crate::options::ReadValidity;

/// A collector that reads the validity periods at each scrape, and so follows reloads.
pub(super) struct CertificateMetrics(pub(super) ReadValidity);

impl Collector for CertificateMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let periods = (self.0)();
        if periods.is_empty() {
            return Ok(());
        }
        let mut add = |name, help, bound: fn(&RangeInclusive<i64>) -> &i64| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (usage, period) in &periods {
                family.encode_family(&[("use", *usage)])?.encode_gauge(bound(period))?;
            }
            Ok(())
        };
        add(
            "tenure_certificate_expiry_timestamp_seconds",
            "The earliest expiry in a certificate chain or CA file, in Unix seconds",
            RangeInclusive::end,
        )?;
        add(
            "tenure_certificate_start_timestamp_seconds",
            "The start of validity of the certificate that expires first, in Unix seconds",
            RangeInclusive::start,
        )
    }
}

impl fmt::Debug for CertificateMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateMetrics").finish_non_exhaustive()
    }
}
