//! The keep-alive pings of Tenure's clients. etcd closes a connection whose pings are less than 5 s
//! apart, or arrive while no call is open.

use std::time::Duration;

use tenure_api::pb::etcdserverpb::RangeRequest;
use tenure_api::pb::etcdserverpb::kv_client::KvClient;
use tenure_connection::Dialer;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;
use tonic::transport::Endpoint;

const CLIENT_PREFACE_BYTES: usize = 24;
const PING: u8 = 6;
const EMPTY_SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
const PING_ACK_HEADER: [u8; 9] = [0, 0, 8, PING, 1, 0, 0, 0, 0];

/// Reads HTTP/2 frames for 65 s, acknowledges the pings among them, and returns their number.
async fn count_pings(server: &mut DuplexStream) -> usize {
    let mut count = 0;
    let read = async {
        loop {
            let mut header = [0; 9];
            server.read_exact(&mut header).await.expect("the connection is open");
            let mut payload = vec![0; u16::from_be_bytes([header[1], header[2]]).into()];
            server.read_exact(&mut payload).await.expect("a whole frame");
            if header[3] == PING {
                count += 1;
                let ack = [&PING_ACK_HEADER[..], &payload].concat();
                server.write_all(&ack).await.expect("the connection is open");
            }
        }
    };
    let _ = timeout(Duration::from_secs(65), read).await;
    count
}

#[tokio::test(start_paused = true)]
async fn pings_are_rare_and_are_sent_only_during_a_call() {
    let (client, mut server) = tokio::io::duplex(1 << 16);
    let second = Duration::from_secs(1);
    let dialer = Dialer::new(Endpoint::from_static("http://localhost:1")).with_stream(client);
    let channel = dialer.with_keep_alive(second, second).dial().await.expect("a channel");
    server.read_exact(&mut [0; CLIENT_PREFACE_BYTES]).await.expect("a preface");
    server.write_all(&EMPTY_SETTINGS).await.expect("the connection is open");
    assert_eq!(count_pings(&mut server).await, 0);

    let mut kv = KvClient::new(channel);
    tokio::select! {
        result = kv.range(RangeRequest::default()) => panic!("nobody responds: {result:?}"),
        count = count_pings(&mut server) => assert!((6..=7).contains(&count), "{count}"),
    }
    assert_eq!(count_pings(&mut server).await, 0);
}
