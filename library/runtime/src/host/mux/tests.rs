//! Tests of both ends of a multiplexed connection, over an in-memory pipe.

use tenure_net::socket::other;
use tokio::io::duplex;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::sleep;

use super::frame::MAX_PAYLOAD_BYTES;
use super::state::{INITIAL_WINDOW_BYTES, MAX_UNSENT_REPLIES};
use super::*;

/// A prime, so that frames are split at all positions.
const PIPE_BYTES: usize = 4099;
const SECOND: Duration = Duration::from_secs(1);

fn pair() -> (Client, UnboundedReceiver<Stream>) {
    let (near, far) = duplex(PIPE_BYTES);
    let (client, running) = connect(other(near));
    let (accepted, streams) = unbounded_channel();
    tokio::spawn(running);
    tokio::spawn(serve(other(far), move |_, stream| drop(accepted.send(stream))));
    (client, streams)
}

#[tokio::test(start_paused = true)]
async fn a_dropped_stream_delivers_all_its_bytes_while_others_are_not_read() {
    let (client, mut streams) = pair();
    let contents =
        [0, 1, 9000, 400, 70].map(|count| (0..=250).collect::<Vec<u8>>().repeat(4 * count));
    let mut accepted = Vec::new();
    for content in contents.clone() {
        let mut stream = client.open(b"name").unwrap();
        tokio::spawn(async move { stream.write_all(&content).await });
        accepted.push(streams.recv().await.unwrap());
    }
    for (mut stream, content) in accepted.into_iter().zip(contents).rev() {
        let mut received = Vec::new();
        stream.read_to_end(&mut received).await.unwrap();
        assert!(received == content, "{} of {} bytes", received.len(), content.len());
    }
}

#[tokio::test(start_paused = true)]
async fn a_writer_waits_at_the_window_until_the_stream_is_closed() {
    let (client, streams) = pair();
    let mut stream = client.open(b"name").unwrap();
    stream.write_all(&vec![0; INITIAL_WINDOW_BYTES]).await.unwrap();
    timeout(SECOND, stream.write_u8(0)).await.unwrap_err();
    drop(streams);
    timeout(SECOND, stream.write_u8(0)).await.unwrap().unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_busy_stream_leaves_room_for_others_on_a_congested_connection() {
    let (client, _stalled) = connect(other(duplex(1).0));
    let mut busy = client.open(b"busy").unwrap();
    timeout(SECOND, busy.write_all(&vec![0; MAX_PAYLOAD_BYTES + 1])).await.unwrap_err();
    timeout(SECOND, client.open(b"other").unwrap().write_u8(0)).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn data_keeps_a_connection_open_and_refusals_do_not() {
    let (client, mut streams) = pair();
    let mut near = client.open(b"name").unwrap();
    let mut far = streams.recv().await.unwrap();
    for _ in 0..20 {
        sleep(SECOND).await;
        near.write_u8(0).await.unwrap();
        far.write_u8(0).await.unwrap();
    }
    drop(streams);
    for _ in 0..8 {
        drop(client.open(b"refused"));
        sleep(SECOND).await;
    }
    assert!(client.open(b"name").is_err());
    assert_eq!(near.read_to_end(&mut Vec::new()).await.unwrap(), 20);
}

/// Returns the error of a server that keeps one stream, and gets `frames` from a client that does
/// not read.
async fn error_after(frames: impl IntoIterator<Item = (StreamId, Frame<'_>)>) -> String {
    let mut bytes = PREFACE.to_vec();
    for (id, frame) in frames {
        frame.encode(id, &mut bytes);
    }
    let (mut near, far) = duplex(PIPE_BYTES);
    let mut kept = None;
    let serving = serve(other(far), |_, stream| kept = Some(stream));
    tokio::join!(serving, near.write_all(&bytes)).0.unwrap_err().to_string()
}

#[tokio::test(start_paused = true)]
async fn a_client_cannot_make_the_server_buffer_without_bound() {
    let open = Frame::Open(b"name");
    let payload = vec![0; MAX_PAYLOAD_BYTES + 1];
    let data = (1, Frame::Data(&payload[1..]));
    assert_eq!(error_after([(1, Frame::Data(&payload))]).await, "oversized frame");
    assert_eq!(error_after([(1, open), data, data, data]).await, "data beyond the window");
    assert_eq!(error_after([(1, open), (1, open)]).await, "stream id out of sequence");
    let flood = (1..3 * MAX_UNSENT_REPLIES as u64).map(|id| (id, open));
    assert_eq!(error_after(flood).await, "the peer sends, but does not read");
}

#[tokio::test(start_paused = true)]
async fn a_hundred_busy_streams_take_turns_within_half_a_megabyte() {
    let (client, _stalled) = connect(other(duplex(1).0));
    let data = vec![0; MAX_PAYLOAD_BYTES];
    let mut queued_bytes = 0;
    for _ in 0..100 {
        queued_bytes += client.open(b"busy").unwrap().write(&data).await.unwrap();
    }
    assert!(queued_bytes < 500_000, "{queued_bytes}");
}
