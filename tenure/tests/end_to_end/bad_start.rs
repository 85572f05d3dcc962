//! Members that cannot start: they print the reason in one line and exit.

use std::net::TcpListener;
use std::process::Output;

use tenure_launcher::free_ports;

use crate::cluster::Cluster;
use crate::process::tenure;
use crate::root_password::utf16;

/// Runs `serve` with invalid flags, asserts exit code 2, and returns its standard error.
fn refused(flags: &[&str], environment: &[(&str, &str)]) -> String {
    failed(flags, environment, 2)
}

/// Runs `serve`, asserts that it exits with `exit_code` and creates no files in its working
/// directory, and returns its standard error.
fn failed(flags: &[&str], environment: &[(&str, &str)], exit_code: i32) -> String {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut command = tenure();
    command
        .arg("serve")
        .args(flags)
        .envs(environment.iter().copied())
        .current_dir(directory.path());
    let Output { status, stdout, stderr } = command.output().expect("it starts");
    let said = String::from_utf8(stderr).expect("text");
    assert_eq!(status.code(), Some(exit_code), "{flags:?}: {said}");
    assert!(stdout.is_empty(), "errors go to standard error");
    let left = std::fs::read_dir(directory.path()).expect("the directory is there").count();
    assert_eq!(left, 0, "{flags:?} left something behind");
    said
}

#[test]
fn invalid_flags_are_named_in_the_error() {
    let url = "http://127.0.0.1:20000";
    for (flags, said) in [
        (&["--frobnicate"][..], "flag provided but not defined: -frobnicate"),
        (&["positional"], "\"positional\" is not a valid flag"),
        (&["grpc-proxy", "start"], "Tenure does not have etcd's subcommand grpc-proxy"),
        (&["--name"], "flag needs an argument: --name"),
        (
            &["--memory-mlock"],
            "--memory-mlock=true asks for a feature of etcd that Tenure does not support",
        ),
        (&["--config-file", "/does/not/exist"], "/does/not/exist: No such file"),
        (
            &["--heartbeat-interval", "soon"],
            "invalid value \"soon\" for --heartbeat-interval: expected a non-negative number",
        ),
        (&["--listen-peer-urls", "unix:socket"], "expected unix:///path/of/socket"),
        (
            &["--discovery-srv=a.test", "--initial-cluster=default=http://localhost:2380"],
            "Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\"",
        ),
        (
            &["--listen-peer-urls", "https://127.0.0.1:1"],
            "--peer-cert-file and --peer-key-file, or --peer-auto-tls",
        ),
        (&["--zookeeper-x509-super-user=CN=a"], "--zookeeper-x509-super-user needs --trusted-ca"),
        // Without a CA, these flags would admit every client.
        (&["--zookeeper-client-auth=need"], "--zookeeper-client-auth asks for certificates"),
        (&["--auto-tls", "--client-cert-auth"], "--client-cert-auth needs --trusted-ca-file"),
        (
            &["--auto-tls", "--client-cert-allowed-hostname=a"],
            "--client-cert-allowed-hostname needs --trusted-ca-file",
        ),
        (&["--auto-tls", "--client-crl-file=a"], "--client-crl-file needs --trusted-ca-file"),
        (
            &["--peer-auto-tls", "--peer-client-cert-auth"],
            "--peer-client-cert-auth needs --peer-trusted-ca-file",
        ),
        (
            &["--peer-cert-file=a", "--peer-key-file=b", "--peer-cert-allowed-cn=a"],
            "--peer-cert-allowed-cn needs --peer-trusted-ca-file",
        ),
        (&["--listen-peer-urls=http://127.0.0.1:1/"], "a URL must not contain a path"),
        (&["--client-cert-auth"], "--client-cert-auth would keep nobody out"),
        (&["--peer-cert-allowed-cn=a"], "no URL in --listen-peer-urls uses TLS"),
        (&["--name="], "--name must not be empty"),
        (&["--log-format", "xml"], "[possible values: console, json]"),
        (
            &["--listen-client-urls", url],
            "--advertise-client-urls is required when --listen-client-urls is set",
        ),
        (
            &["--election-timeout", "499"],
            "should be at least as 5 times as --heartbeat-interval[100ms]",
        ),
        (&["--election-timeout", "50001"], "--election-timeout[50001ms] is too long"),
        (&["--max-txn-ops", "0"], "--max-txn-ops must be at least 1"),
        (
            &["--name", "x", "--initial-cluster", "a=http://127.0.0.1:2380"],
            "couldn't find local name \"x\" in the initial cluster configuration (a)",
        ),
        (
            &["--name", "a", "--initial-cluster", "a=http://127.0.0.1:2389"],
            "--initial-cluster has a=http://127.0.0.1:2389 but missing from \
             --initial-advertise-peer-urls",
        ),
        (&["--name=a", "--initial-cluster=a"], "--initial-cluster: \"a\": expected name=url"),
        (
            &["--name=a", "--initial-cluster=a=http://localhost:2380,b=http://localhost:2380"],
            "--initial-cluster names http://localhost:2380 twice",
        ),
    ] {
        let found = refused(flags, &[]);
        assert!(found.contains(said), "{flags:?}: {found}");
    }
    let said = failed(&["--initial-cluster-state", "existing"], &[], 1);
    assert!(said.contains("needs the members of the cluster in --initial-cluster"), "{said}");
}

#[test]
fn a_variable_that_contradicts_a_flag_is_refused() {
    let said = refused(&["--name", "a"], &[("ETCD_NAME", "b")]);
    assert!(said.contains(
        "conflicting environment variable is shadowed by corresponding command-line flag"
    ));
}

#[test]
fn startup_errors_use_the_json_log_format() {
    let said = refused(
        &["--log-format=json", "--max-txn-ops=0", "--max-wals=5"],
        &[("ETCD_FROBNICATE", "1")],
    );
    let lines: Vec<serde_json::Value> = said
        .lines()
        .map(|line| serde_json::from_str(line).expect("every line is an object"))
        .collect();
    let levels: Vec<_> =
        lines.iter().map(|line| line["level"].as_str().expect("a level")).collect();
    assert_eq!(levels, ["warn", "warn", "error"]);
    assert_eq!(lines[0]["msg"], "unrecognized environment variable ETCD_FROBNICATE");
    assert_eq!(lines[2]["msg"], "--max-txn-ops must be at least 1");
}

#[test]
fn a_port_in_use_is_reported() {
    let port = free_ports(3);
    let _taken = TcpListener::bind(("127.0.0.1", port)).expect("it was free");
    let [taken, free, other] =
        [port, port + 1, port + 2].map(|port| format!("http://127.0.0.1:{port}"));
    let serve = |client_url: &str, peer_url: &str| {
        failed(
            &[
                "--listen-client-urls",
                client_url,
                "--advertise-client-urls",
                client_url,
                "--listen-peer-urls",
                peer_url,
                "--initial-advertise-peer-urls",
                peer_url,
            ],
            &[],
            1,
        )
    };
    let said = serve(&taken, &free);
    assert!(said.contains(&format!("cannot listen for clients at {taken}")), "{said}");
    assert!(said.contains("--listen-client-urls"), "{said}");
    let said = serve(&other, &taken);
    assert!(said.contains(&format!("cannot listen for peers at {taken}")), "{said}");
    assert!(said.contains("--listen-peer-urls"), "{said}");
}

#[test]
fn an_unreadable_data_directory_is_not_taken_for_an_empty_one() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    // Unlike a missing permission, a symbolic link to itself also stops root.
    std::os::unix::fs::symlink("member", directory.path().join("member")).expect("a link");
    let data_dir = directory.path().to_str().expect("text");
    let port = free_ports(3);
    let [client, own, other] =
        [port, port + 1, port + 2].map(|port| format!("http://127.0.0.1:{port}"));
    let flags = [
        format!("--data-dir={data_dir}"),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={own}"),
        format!("--initial-advertise-peer-urls={own}"),
        format!("--initial-cluster=default={own},other={other}"),
        "--initial-cluster-state=existing".to_owned(),
    ];
    let said = failed(&flags.each_ref().map(String::as_str), &[], 1);
    assert!(said.contains(&format!("cannot read {data_dir}/member")), "{said}");
}

#[tokio::test]
async fn a_second_process_on_the_same_data_is_refused() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let mut second = tenure();
    let port = free_ports(2);
    let urls = [port, port + 1].map(|port| format!("http://127.0.0.1:{port}"));
    second.arg("serve").arg("--data-dir").arg(&cluster.members[0].data_dir);
    second.args(["--listen-client-urls", &urls[0], "--advertise-client-urls", &urls[0]]);
    second.args(["--listen-peer-urls", &urls[1], "--initial-advertise-peer-urls", &urls[1]]);
    let Output { status, stderr, .. } = second.output().expect("it starts");
    let said = String::from_utf8_lossy(&stderr);
    assert!(!status.success(), "{said}");
    assert!(said.contains("is in use by another process"), "{said}");
    cluster.members[0].client().put("k", "v").await.expect("the first one is unharmed");
}

#[tokio::test]
async fn the_environment_configures_a_member() {
    let mut cluster = Cluster::new(1, &["--max-wals", "5", "--auto-tls=false"]);
    let mut command = cluster.command(0);
    command
        .env("ETCD_MAX_TXN_OPS", "1")
        .env("TENURE_LOG_LEVEL", "debug")
        .env("ETCD_UNHEARD_OF", "x");
    cluster.members[0].launch(command);
    cluster.healthy().await;
    cluster.members[0].await_log("WARN unrecognized environment variable ETCD_UNHEARD_OF").await;
    cluster.members[0]
        .await_log("WARN --max-wals is a setting of etcd that has no effect here")
        .await;
}

#[test]
fn a_configuration_file_is_decoded_by_its_byte_order_mark() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let flags = ["--config-file", file.path().to_str().expect("text")];
    // The complaint about the value shows that the file was understood.
    let text = "listen-peer-urls: nowhere\r\n";
    for bytes in [utf16(text), format!("\u{feff}{text}").into_bytes()] {
        std::fs::write(&file, bytes).expect("a write");
        let said = refused(&flags, &[]);
        assert!(said.contains("nowhere"), "{said}");
    }
    std::fs::write(&file, b"name: caf\xe9\n").expect("a write");
    assert!(refused(&flags, &[]).contains("save it as UTF-8"));
}

#[test]
fn a_restriction_at_the_wrong_place_of_a_configuration_file_is_refused() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    // The invalid URL ends a member that ignores the restriction.
    std::fs::write(&file, "trusted-ca-file: ca.pem\nlisten-peer-urls: nowhere").expect("a write");
    let said = refused(&["--config-file", file.path().to_str().expect("text")], &[]);
    assert!(said.contains("of the block client-transport-security"), "{said}");
}

#[test]
fn a_feature_gate_of_etcd_3_8_is_known() {
    let said = refused(&["--feature-gates=NonBlockingDefrag=false,Unknown=true"], &[]);
    assert!(said.contains("unrecognized feature gate: Unknown"), "{said}");
}
