//! Short labels for the log entries, requests and responses of ZooKeeper clients.

use tenure_kv::zookeeper::{Output, Read, Request, Response};
use tenure_sim::Frame;
use tenure_store::znodes::{Kind, Op, TreeCommand, Write};

/// Returns the label of a log entry that contains `command`.
pub(crate) fn entry(command: &TreeCommand) -> String {
    match command {
        TreeCommand::Connect(_) | TreeCommand::Claim(..) => "connect".to_owned(),
        TreeCommand::Batch(batch) => {
            batch.writes.iter().flat_map(Write::ops).next().map_or_else(|| "renew".to_owned(), op)
        }
        TreeCommand::Renew(_) => "renew".to_owned(),
        TreeCommand::Expire { .. } | TreeCommand::EndSession(_) => "expire".to_owned(),
        TreeCommand::Configure { .. } | TreeCommand::HandBack => "config".to_owned(),
    }
}

fn op(op: &Op) -> String {
    match op {
        Op::Create { path, kind: Kind::Ephemeral(_), .. } => {
            format!("ephemeral {}", path.escape_ascii())
        }
        Op::Create { path, .. } => format!("create {}", path.escape_ascii()),
        Op::Delete { path, .. } => format!("delete {}", path.escape_ascii()),
        Op::SetData { path, data, .. } => {
            format!("{}={}", path.escape_ascii(), data.clone().unwrap_or_default().escape_ascii())
        }
        Op::SetAcl { .. } | Op::Check { .. } | Op::Fail(_) => "refused".to_owned(),
    }
}

/// Returns the label of a request, or `None` for requests that are not shown, such as the pings
/// that a client library sends by itself.
pub(crate) fn request(frame: &Frame) -> Option<String> {
    match frame {
        Frame::Connect(_) => Some("connect".to_owned()),
        Frame::Request(Request::Write(write)) => write.ops().first().map(op),
        Frame::Request(Request::Read(Read::GetData { path, .. })) => {
            Some(format!("get {}", path.escape_ascii()))
        }
        Frame::Request(Request::Read(Read::Exists { path, .. })) => {
            Some(format!("watch {}", path.escape_ascii()))
        }
        Frame::Request(Request::Read(Read::Sync)) => Some("sync".to_owned()),
        Frame::Request(_) | Frame::Close => None,
    }
}

/// Returns the label of a handshake result, a response or a watch event.
pub(crate) fn response(output: &Output<Request>) -> String {
    match output {
        Output::Connected(Ok(_)) => "connected".to_owned(),
        Output::Connected(Err(_)) => "session expired".to_owned(),
        Output::Event { event, path, .. } => format!("event {event:?} {}", path.escape_ascii()),
        Output::Response { result: Err(code), .. } => format!("{code:?}"),
        Output::Response {
            tag: Request::Read(Read::GetData { .. }),
            result: Ok(Response::Node(node)),
            ..
        } => node.data().unwrap_or(b"null").escape_ascii().to_string(),
        Output::Response { tag: Request::Read(Read::Exists { .. }), .. } => "exists".to_owned(),
        Output::Response { .. } => "done".to_owned(),
    }
}
