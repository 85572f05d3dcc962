//! Your Raft. Figure 2 of the paper specifies it: <https://raft.github.io/raft.pdf>

#[macro_use]
mod node;

use std::ops::Range;

use serde::{Deserialize, Serialize};

use node::{NOT_LEADER, Node, Request, Response, Role, Server, State};

const ELECTION_TIMEOUT_MS: Range<u64> = 150..300;

/// A message between nodes. Add a variant for each request and each reply.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Message {
    RequestVote { term: u64 },
}

/// One server. A crash discards it, so keep all state in it, and none in statics.
struct Raft {
    node: Node,
    role: Role,
    current_term: u64,
    voted_for: Option<String>,
}

impl Server for Raft {
    type Message = Message;

    fn new(node: Node) -> Raft {
        let mut raft = Raft { node, role: Role::Follower, current_term: 0, voted_for: None };
        raft.reset_election_timer();
        raft
    }

    fn node(&mut self) -> &mut Node {
        &mut self.node
    }

    fn on_timer(&mut self, name: &str) {
        // TODO: Start an election (§5.2).
        println!("timer {name}");
    }

    fn on_message(&mut self, src: &str, message: Message) {
        // TODO: Handle RequestVote, AppendEntries and their replies.
        println!("message from {src}: {message:?}");
    }

    fn on_request(&mut self, request: Request) {
        // TODO: As the leader, append the request to the log (§5.3).
        self.node.reply(&request, Response::Error { code: NOT_LEADER });
    }

    fn state(&self) -> State {
        State {
            role: self.role,
            term: self.current_term,
            voted_for: self.voted_for.clone(),
            ..State::default()
        }
    }
}

impl Raft {
    fn reset_election_timer(&mut self) {
        let timeout_ms = self.node.random(ELECTION_TIMEOUT_MS);
        self.node.set_timer("election", timeout_ms);
    }
}

fn main() {
    node::run::<Raft>(ELECTION_TIMEOUT_MS.end);
}
