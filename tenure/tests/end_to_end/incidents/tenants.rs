//! Quotas and write rates limit one tenant, and no other.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

use super::{ANN, DELETE, ROOT, Site};
use crate::metrics::Scrape;
use crate::zookeeper::{buffer, create, request};

#[tokio::test]
async fn a_quota_stops_only_the_growth_of_its_prefix_and_survives_a_restore() {
    let mut site = Site::start(1, &[]).await;
    site.run(&format!("put /app/a 12345678 {ANN}"));
    site.assert_fails(&format!("quota set /app/ --keys 9 {ANN}"), "permission denied");
    site.run(&format!("quota set /app/ --keys 1 --bytes 10 {ROOT}"));
    site.run(&format!("quota set /hidden/ --bytes 1GiB {ROOT}"));
    site.run(&format!("quota set-rate ann --writes 1000 {ROOT}"));
    site.assert_fails(&format!("quota set /app/inner/ --keys 1 {ROOT}"), "a quota: /app/");
    site.assert_fails(&format!("quota set /hid --keys 1 {ROOT}"), "a quota: /hidden/");
    site.assert_fails(&format!("quota remove /ap {ROOT}"), "no such quota");
    site.assert_fails(&format!("quota set-rate nobody --writes 1 {ROOT}"), "no user");
    site.assert_fails(&format!("quota set-rate digest:%C3%A9 --writes 1 {ROOT}"), "percent");
    assert_eq!(site.session(40_000).await.call(&create("/znode", b"", 0)).await, 0);
    site.assert_fails(&format!("quota set /znode --keys 1 {ROOT}"), "only znodes");
    site.assert_fails(&format!("put /app/a 123456789 {ANN}"), "no more bytes");
    site.run(&format!("put /app/a 1234567 {ANN}"));
    site.run(&format!("put /locks/a 1 {ANN}"));
    assert_eq!(site.run(&format!("alarm list {ROOT}")), "");
    let listed = site.run(&format!("quota list {ANN}"));
    assert!(
        listed.contains("13 B") && listed.contains("1000") && !listed.contains("hidden"),
        "{listed}"
    );

    site.run(&format!("snapshot save file {ROOT}"));
    let member = &mut site.cluster.members[0];
    member.terminate().await;
    std::fs::remove_dir_all(&member.data_dir).expect("it exists");
    let restore = format!(
        "snapshot restore file --name {} --data-dir {} --initial-advertise-peer-urls {}",
        member.name,
        member.data_dir.display(),
        member.peer_url()
    );
    site.run(&restore);
    site.launch(0);
    site.json("quota list", |_| true).await;
    assert_eq!(site.run(&format!("quota list {ANN}")), listed);
    site.assert_fails(&format!("put /app/b 1 {ANN}"), "no more keys");
    site.run(&format!("quota remove /app/ {ROOT}"));
    site.run(&format!("put /app/b 1 {ANN}"));
}

#[tokio::test]
async fn a_command_changes_only_the_limit_that_it_names() {
    let site = Site::start(1, &[]).await;
    for (command, count, table, fields) in [
        ("set /app/", "--keys", "prefixes", ["max_keys", "max_bytes"]),
        ("set-rate ann", "--writes", "users", ["writes_per_second", "bytes_per_second"]),
    ] {
        for (flags, limits) in [
            (format!("{count} 500 --bytes 1.5MB"), [Some(500), Some(1_500_000)]),
            (format!("{count} 100"), [Some(100), Some(1_500_000)]),
            ("--bytes 1kB".to_owned(), [Some(100), Some(1000)]),
            (format!("{count} unlimited"), [None, Some(1000)]),
        ] {
            let output = site.json(&format!("quota {command} {flags}"), |_| true).await;
            assert_eq!(fields.map(|field| output[table][0][field].as_u64()), limits, "{flags}");
        }
    }
}

#[tokio::test]
async fn the_usage_of_quotas_is_exported() {
    let site = Site::start(1, &[]).await;
    site.run(&format!("put /app/a 1234 {ANN}"));
    site.run(&format!("quota set /app/ --keys 5 --bytes 12 {ROOT}"));
    let mut session = site.session(40_000).await;
    for (path, data) in [
        ("/solr", "abc"),
        ("/zookeeper/quota/solr", ""),
        ("/zookeeper/quota/solr/zookeeper_limits", "count=7,bytes=9"),
        ("/zookeeper/quota/solr/zookeeper_stats", "count=0,bytes=0"),
    ] {
        assert_eq!(session.call(&create(path, data.as_bytes(), 0)).await, 0, "{path}");
    }
    let scrape = Scrape::from_port(site.cluster.members[0].client_port).await;
    for (labels, expected) in [
        (r#"kind="prefix",name="hidden-1""#, [1, 5, 10, 12]),
        (r#"kind="subtree",name="hidden-1""#, [1, 7, 3, 9]),
    ] {
        let names = ["used_keys", "limit_keys", "used_bytes", "limit_bytes"];
        assert_eq!(names.map(|it| scrape.sum(&format!("tenure_quota_{it}"), labels)), expected);
    }
}

#[tokio::test]
async fn a_write_rate_limits_its_user_on_both_protocols() {
    let site = Site::start(1, &[]).await;
    site.run(&format!("put /app/a {} {ANN}", "x".repeat(100_000)));
    site.run(&format!("quota set-rate ann --bytes 100 {ROOT}"));
    site.run(&format!("put /app/a --ignore-value {ANN}"));
    site.assert_fails(&format!("put /app/b 1 {ANN}"), "write_rate");
    site.run(&format!("get /app/a {ANN}"));
    site.run(&format!("del /app/a {ANN}"));
    site.run(&format!("put /app/b 1 {ROOT}"));
    site.run(&format!("quota remove-rate ann {ROOT}"));
    site.run(&format!("put /app/b 1 {ANN}"));

    site.run(&format!("quota set-rate digest:zoe --writes 20 {ROOT}"));
    let mut session = site.session(40_000).await;
    let began = Instant::now();
    session.send(&create("/n-", b"", 2).repeat(65)).await;
    for _ in 0..65 {
        assert_eq!(session.response().await.0, 0);
    }
    assert!(began.elapsed() > Duration::from_secs(2));

    // The debt of a large write does not keep a lock from being released.
    site.run(&format!("quota set-rate digest:zoe --bytes 100 {ROOT}"));
    assert_eq!(session.call(&create("/lock", &vec![0; 100_000], 1)).await, 0);
    assert_eq!(session.call(&request(DELETE, &[&buffer(b"/lock"), &[255; 4]])).await, 0);
}

#[tokio::test]
async fn a_denied_write_does_not_reach_the_log() {
    let site = Site::start(1, &[]).await;
    let index = async || {
        site.json("endpoint status", |_| true).await[0]["Status"]["raftIndex"].as_u64().expect("it")
    };
    let before = index().await;
    for line in ["role add other", "put /other/a 1", "del /other/ --prefix", "compact 1"].repeat(3)
    {
        site.assert_fails(&format!("{line} {ANN}"), "permission denied");
    }
    // The leader appends an entry of its own now and then.
    assert!(index().await < before + 3);
}

#[tokio::test]
async fn root_stops_the_connections_and_the_watches_of_a_user() {
    let site = Site::start(1, &[]).await;
    let mut command = site.command(&format!("watch /app/a --rev 1 {ANN}"));
    let mut watcher =
        command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it starts");
    let mut lines =
        BufReader::new(watcher.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    let mut put_and_see = |value: &str| {
        site.run(&format!("put /app/a {value} {ROOT}"));
        lines.any(|line| line == value)
    };
    assert!(put_and_see("first"));
    let killed = site.run(&format!("kill ann {ROOT}"));
    assert!(killed.contains("Closed 1 ") && killed.contains("Ended 1 "), "{killed}");
    assert!(put_and_see("resumed"), "the user still has the permission");
    site.run(&format!("user revoke-role ann some {ROOT}"));
    assert!(!put_and_see("secret"));
    watcher.wait().expect("it ends");

    let mut session = site.session(40_000).await;
    site.run(&format!("kill digest:zoe {ROOT}"));
    assert!(session.frame().await.is_err());
    site.assert_fails(&format!("kill nobody {ROOT}"), "has no connection");
}
