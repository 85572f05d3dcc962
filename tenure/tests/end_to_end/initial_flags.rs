//! The `--initial-…` flags apply only to the first start of a member. On a restart, the data
//! directory overrides them.

use std::net::TcpStream;

use crate::cluster::{Cluster, Member};
use crate::eventually;
use crate::http::get;
use crate::process::tenure;

/// Returns the warning that a member logs if `flag` differs from its value at bootstrap.
fn ignored(flag: &str) -> String {
    format!("--{flag} is ignored: the member was bootstrapped with another value")
}

/// Starts a member with only its name, addresses and data directory, and `flags`.
fn launch(member: &mut Member, flags: &[String]) {
    let mut command = tenure();
    let client_url = format!("http://127.0.0.1:{}", member.client_port);
    command.args(["serve", "--name", &member.name, "--listen-peer-urls", &member.peer_url()]);
    command.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
    command.arg("--data-dir").arg(&member.data_dir).args(flags);
    member.launch(command);
}

#[tokio::test]
#[ignore = "slow"]
async fn changed_initial_flags_are_ignored_with_a_warning() {
    let mut cluster = Cluster::with_flags(1, &["--initial-cluster-token", "first"]).await;
    let client = cluster.members[0].client();
    client.put("k", "v").await.expect("a put");
    let header = client.status().await.expect("a status").header.expect("a header");
    let url = cluster.members[0].peer_url();
    let own = format!("n1={url}");
    let more = "n2=http://127.0.0.1:1,n3=http://127.0.0.1:2";
    let five = format!("{own},{more},n4=http://127.0.0.1:3,n5=http://127.0.0.1:4");
    let cluster_flag = "initial-cluster";
    let token = "initial-cluster-token";
    let advertised = "initial-advertise-peer-urls";
    let advertise = format!("--{advertised}={url}");
    // Each case has the flags to pass, and the flags that the log must report as ignored.
    let combinations: [(&[&str], &[&str]); 16] = [
        (&[], &[]),
        (&[&advertise], &[]),
        (&["--initial-cluster-state=existing"], &[]),
        (&["--initial-cluster-state=new", &advertise], &[]),
        (&[&advertise, &format!("--initial-cluster={own}"), "--initial-cluster-token=first"], &[]),
        (&[&advertise, &format!("--initial-cluster={own}")], &[]),
        (&[&advertise, "--initial-cluster-token=second"], &[token]),
        (&["--initial-cluster-token="], &[token]),
        (&[&advertise, &format!("--initial-cluster={own},{more}")], &[cluster_flag]),
        (
            &[&advertise, &format!("--initial-cluster={five}"), "--initial-cluster-state=new"],
            &[cluster_flag],
        ),
        (
            &[&advertise, &format!("--initial-cluster={five}"), "--initial-cluster-state=existing"],
            &[cluster_flag],
        ),
        // The member is not in the list; it has another address; the address belongs to another
        // member; the list is invalid.
        (&[&format!("--initial-cluster={more}")], &[cluster_flag]),
        (&["--initial-advertise-peer-urls=http://127.0.0.1:9"], &[advertised]),
        (&["--initial-cluster=n1=http://127.0.0.1:9,n2=http://127.0.0.1:9"], &[cluster_flag]),
        (&["--initial-cluster=none"], &[cluster_flag]),
        (
            &[
                "--initial-cluster=x=https://h",
                "--initial-cluster-token=t",
                "--initial-advertise-peer-urls=http://h:1",
            ],
            &[cluster_flag, token, advertised],
        ),
    ];
    for (flags, differing) in combinations {
        assert!(cluster.members[0].terminate().await.success());
        let before = cluster.members[0].log().len();
        let flags: Vec<String> = flags.iter().map(|&flag| flag.to_owned()).collect();
        launch(&mut cluster.members[0], &flags);
        cluster.healthy().await;
        let client = cluster.members[0].client();
        assert_eq!(client.get("k").await.expect("a get").as_deref(), Some("v"), "{flags:?}");
        let now = client.status().await.expect("a status").header.expect("a header");
        assert_eq!(
            (now.cluster_id, now.member_id),
            (header.cluster_id, header.member_id),
            "{flags:?}"
        );
        let said = eventually("the start is logged", async || {
            Some(cluster.members[0].log()[before..].to_owned())
                .filter(|log| log.contains("ready to serve client"))
        })
        .await;
        for flag in [cluster_flag, token, advertised] {
            assert_eq!(
                said.contains(&ignored(flag)),
                differing.contains(&flag),
                "{flags:?}: {flag}\n{said}"
            );
        }
        let mut list = tenure();
        list.args(["member", "list", "--endpoints", &cluster.endpoints()]);
        let list = list.output().expect("it starts").stdout;
        let list = String::from_utf8_lossy(&list).into_owned();
        assert!(list.contains(&format!("n1, {url}, ")), "its address is what it was: {list}");
    }
}

#[tokio::test]
async fn members_that_never_met_use_the_peer_urls_of_their_first_start() {
    let mut cluster = Cluster::new(3, &[]);
    for position in 0..3 {
        cluster.launch(position);
        let port = cluster.members[position].client_port;
        eventually("it listens", async || TcpStream::connect(("127.0.0.1", port)).ok()).await;
        // A member responds only once it has been bootstrapped.
        assert_eq!(get(port, "/version").await.0, 200);
        cluster.members[position].kill();
    }
    for (number, member) in cluster.members.iter_mut().enumerate() {
        launch(member, &[format!("--initial-cluster-token=t{number}")]);
    }
    cluster.healthy().await;
    cluster.members[0].client().put("k", "v").await.expect("a put");
    cluster.assert_equal().await;
}
