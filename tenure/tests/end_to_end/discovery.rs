//! Discovery of members through DNS SRV records, or through another cluster. In test builds,
//! `TENURE_TEST_DNS` selects the DNS server.

use std::net::UdpSocket;
use std::process::{Command, Output};
use std::thread;

use simple_dns::rdata::{RData, SRV};
use simple_dns::{CLASS, Name, Packet, RCODE, ResourceRecord};
use tenure_launcher::free_ports;

use crate::cluster::Cluster;
use crate::eventually;
use crate::process::{Process, tenure};

const MEMBERS: &str = "_etcd-server._tcp.a.test";
const ENDPOINTS: &str = "_etcd-client-east._tcp.a.test";

/// Starts a DNS server that resolves `MEMBERS` and `ENDPOINTS` to SRV records for these ports on
/// localhost, and returns its address. It runs until the test process exits.
fn serve_dns(members: Vec<u16>, endpoints: Vec<u16>) -> String {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let address = socket.local_addr().expect("an address").to_string();
    thread::spawn(move || {
        let mut bytes = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut bytes) {
            let question = Packet::parse(&bytes[..length]).expect("a question");
            let name = question.questions[0].qname.to_string();
            let ports = match name.as_str() {
                MEMBERS => &members[..],
                ENDPOINTS => &endpoints[..],
                _ => &[],
            };
            let mut response = Packet::new_reply(question.id());
            response.questions.clone_from(&question.questions);
            if ports.is_empty() {
                *response.rcode_mut() = RCODE::NameError;
            }
            for &port in ports {
                let target = Name::new_unchecked("localhost");
                let record = RData::SRV(SRV { priority: 0, weight: 0, port, target });
                response.answers.push(ResourceRecord::new(
                    Name::new_unchecked(&name),
                    CLASS::IN,
                    60,
                    record,
                ));
            }
            socket
                .send_to(&response.build_bytes_vec().expect("a packet"), client)
                .expect("it is open");
        }
    });
    address
}

#[tokio::test]
async fn a_domain_lists_the_members_and_the_endpoints() {
    let directory = tempfile::tempdir().expect("a directory");
    let first_port = free_ports(6);
    let ports =
        |offset: u16| (0..3).map(|number| first_port + 2 * number + offset).collect::<Vec<_>>();
    let client_ports = ports(0);
    let peer_ports = ports(1);
    let dns = serve_dns(peer_ports.clone(), client_ports.clone());
    let serve = |number: usize, flags: &[&str]| -> Command {
        let client_url = format!("http://127.0.0.1:{}", client_ports[number]);
        let peer_port = peer_ports[number];
        let mut command = tenure();
        command.current_dir(directory.path()).arg("serve").arg(format!("--name=n{number}"));
        command.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
        command.arg(format!("--listen-peer-urls=http://127.0.0.1:{peer_port}"));
        command.arg(format!("--initial-advertise-peer-urls=http://localhost:{peer_port}"));
        command.args(flags);
        command
    };
    let start = |number: usize, dns: &str| {
        let mut command = serve(number, &["--discovery-srv", "a.test"]);
        command.env("TENURE_TEST_DNS", dns);
        Process::start(command, &directory.path().join(format!("n{number}.log")))
    };
    let mut members: Vec<Process> = (0..3).map(|number| start(number, &dns)).collect();

    let client = |words: &str| -> Output {
        let mut command = tenure();
        command.env("TENURE_TEST_DNS", &dns).args(words.split(' '));
        command
            .args(["--discovery-srv=a.test", "--discovery-srv-name=east"])
            .output()
            .expect("it starts")
    };
    let list = eventually("all members are listed by their own names", async || {
        let Output { status, stdout, .. } = client("member list --insecure-discovery");
        let list = String::from_utf8(stdout).expect("text");
        let are_known =
            ["n0", "n1", "n2"].iter().all(|name| list.contains(&format!(", started, {name}, ")));
        (status.success() && are_known).then_some(list)
    })
    .await;
    assert_eq!(list.lines().count(), 3, "{list}");

    // The SRV records are needed only at the first start.
    members.remove(0).kill();
    members.insert(0, start(0, "127.0.0.1:1"));
    let endpoint = format!("--endpoints=127.0.0.1:{}", client_ports[0]);
    eventually("a member starts again without DNS", async || {
        let get = tenure().args(["get", "k", &endpoint]).output().expect("it starts");
        get.status.success().then_some(())
    })
    .await;

    let Output { status, stderr, .. } = client("get k --endpoints 127.0.0.1:1");
    let said = String::from_utf8_lossy(&stderr);
    assert!(!status.success() && said.contains("ignoring discovered insecure endpoint"), "{said}");

    let unknown_peer = serve(
        0,
        &["--discovery-srv=a.test", "--name=x", "--initial-advertise-peer-urls=http://localhost:1"],
    )
    .env("TENURE_TEST_DNS", &dns)
    .output()
    .expect("it starts");
    let said = String::from_utf8_lossy(&unknown_peer.stderr);
    assert!(
        said.contains("--discovery-srv: cannot find local etcd member \"x\" in SRV records"),
        "{said}"
    );
}

#[tokio::test]
async fn the_first_members_that_register_at_a_discovery_service_are_the_cluster() {
    let service = Cluster::with_flags(1, &[]).await;
    let endpoints = format!("--discovery-endpoints=127.0.0.1:1,{}", service.endpoints());
    let mut cluster = Cluster::new(4, &["--initial-cluster=", &endpoints, "--discovery-token=t"]);
    cluster.launch(0);
    assert!(!cluster.members[0].ended().await.success());
    assert!(cluster.members[0].log().contains("size key not found"));

    service.members[0].client().put("/_etcd/registry/t/_config/size", "3").await.expect("a put");
    (0..3).for_each(|position| cluster.launch(position));
    cluster.healthy().await;
    cluster.members[0].client().put("k", "v").await.expect("a put");
    cluster.launch(3);
    assert!(!cluster.members[3].ended().await.success());
    assert!(cluster.members[3].log().contains("cluster is full"));

    // The discovery service is needed only at the first start.
    drop(service);
    cluster.members[2].kill();
    cluster.launch(2);
    cluster.healthy().await;
    assert_eq!(cluster.members[2].client().get("k").await.expect("a read").as_deref(), Some("v"));
}
