//! The metrics and the warnings for certificates that expire.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};
use tenure_launcher::free_ports;

use crate::cluster::Cluster;
use crate::metrics::Scrape;
use crate::tls::{encrypted, files};

const EXPIRY: &str = "tenure_certificate_expiry_timestamp_seconds";
const START: &str = "tenure_certificate_start_timestamp_seconds";

/// Writes `NAME.pem` with a certificate for each period of Unix times, and their key to `NAME.key`.
/// The common names are `NAME-0`, `NAME-1` and so on.
fn write(directory: &Path, name: &str, periods: &[Range<u64>]) {
    let time = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    let key = KeyPair::generate().expect("a key");
    let mut chain = String::new();
    for (position, period) in periods.iter().enumerate() {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, format!("{name}-{position}"));
        parameters.not_before = time(period.start);
        parameters.not_after = time(period.end);
        chain += &parameters.self_signed(&key).expect("a certificate").pem();
    }
    fs::write(directory.join(format!("{name}.key")), key.serialize_pem()).expect("a file");
    fs::write(directory.join(format!("{name}.pem")), chain).expect("a file");
}

#[tokio::test]
#[ignore = "slow"]
async fn each_use_reports_its_earliest_expiry_and_follows_reloads() {
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    let now_s = UNIX_EPOCH.elapsed().expect("a time").as_secs();
    let day = |offset: i64| now_s.saturating_add_signed(offset * 86_400);
    let uses = [
        ("client", day(-1)..day(1), None),
        ("client_ca", day(-900)..day(29), Some("expires soon")),
        ("peer", day(-9)..day(-1), Some("has expired")),
        ("peer_client", day(1)..day(90), Some("is not valid yet")),
        ("peer_ca", day(-900)..day(31), None),
    ];
    for (name, period, _) in &uses {
        write(directory, name, &[day(-5)..day(500), period.clone(), day(-5)..day(600)]);
    }
    let flags = [
        ("cert-file", "client.pem"),
        ("key-file", "client.key"),
        ("trusted-ca-file", "client_ca.pem"),
        ("peer-cert-file", "peer.pem"),
        ("peer-key-file", "peer.key"),
        ("peer-client-cert-file", "peer_client.pem"),
        ("peer-client-key-file", "peer_client.key"),
        ("peer-trusted-ca-file", "peer_ca.pem"),
    ];
    let port = free_ports(1);
    let mut cluster = Cluster::new(1, &[&format!("--listen-metrics-urls=http://127.0.0.1:{port}")]);
    let command = encrypted(&cluster, 0, &files(directory, &flags));
    let member = &mut cluster.members[0];
    member.launch(command);
    member.await_log("ready to serve client requests").await;
    member.await_log("CN=client_ca-1").await;
    let reported = async |name: &str| {
        let scrape = Scrape::from_port(port).await;
        let label = format!("use={name:?}");
        scrape.sum(START, &label)..scrape.sum(EXPIRY, &label)
    };
    for (name, period, _) in &uses {
        assert_eq!(reported(name).await, *period, "{name}");
    }

    // A file that cannot be loaded leaves the previous certificate in force.
    fs::write(directory.join("client.pem"), "garbage").expect("a file");
    assert_eq!(reported("client").await, day(-1)..day(1));
    // A new file is noticed without any connection or scrape.
    write(directory, "client", &[day(-300)..day(2), day(-5)..day(500)]);
    member.await_log("CN=client-0").await;
    assert_eq!(reported("client").await, day(-300)..day(2));

    // That second check has repeated no warning.
    let log = member.log();
    for (name, _, warning) in uses {
        let subject = format!("CN={name}-1");
        let lines: Vec<_> = log.lines().filter(|line| line.contains(&subject)).collect();
        assert_eq!(lines.len(), usize::from(warning.is_some()), "{name}");
        assert!(warning.is_none_or(|text| lines[0].contains(text)), "{lines:?}");
    }
}
