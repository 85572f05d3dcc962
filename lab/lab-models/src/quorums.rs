//! Read and write quorums after Gifford (1979), with the write-back on reads of Attiya, Bar-Noy and
//! Dolev (1995).
//!
//! There is no leader. The server that receives a request coordinates it: it queries the other
//! servers for their versions, and proceeds when a quorum has responded. A write completes when W
//! servers have it, and a read needs responses from R servers. If W + R exceeds the number of
//! servers, every read quorum intersects every write quorum. Here W is a majority. Amazon's Aurora
//! keeps six copies, two in each of three zones, with W = 4 and R = 3. The mistakes show the effect
//! of smaller quorums.
//!
//! A read may observe a write that is still in flight, and the next read may miss that write. So a
//! read first writes the value that it has seen back to a majority. [`NO_WRITE_BACK`] omits that
//! step.

use std::collections::BTreeMap;

use crate::server::{ClientResponse, Id, Io, MessageLabel, Mistake, Request, Server};
use crate::view::{Entry, View};

/// Mistake: R = 1, so a read uses only the local copy.
pub const READ_ONE: Mistake = Mistake { name: "read-one", about: "read from one server" };
/// Mistake: W = 1, so a write is acknowledged when one server has it.
pub const WRITE_ONE: Mistake = Mistake { name: "write-one", about: "write to one server" };
/// Mistake: a read returns the newest value that it has seen without writing it back to a majority.
pub const NO_WRITE_BACK: Mistake =
    Mistake { name: "no-write-back", about: "read without writing back" };

/// The version of a key: a counter, and the id of the writing server, which makes the version
/// unique. The highest version wins.
type Version = (u64, Id);
/// The version and the value of a key.
type Cell = (Version, Option<u32>);

const NOTHING: Cell = ((0, Id(0)), None);

/// A message of the quorum protocol. Each contains the client request that it belongs to.
#[derive(Clone, Copy, Debug)]
pub enum Message {
    /// A query for the receiver's version and value of the request's key.
    Read(Request),
    /// The response to `Read`: the sender's version and value.
    Cell(Request, Cell),
    /// A request to store this version and value, if the receiver's version is older.
    Write(Request, Cell),
    /// The response to `Write`: the sender has that version or a newer one.
    Written(Request),
}

/// The progress of a client request on the server that coordinates it.
struct Task {
    /// The newest version and value seen in the read phase; in the write phase, the ones being
    /// written.
    cell: Cell,
    /// The number of servers that have responded in the current phase, including this one.
    responses: usize,
    /// Whether the request is in its write phase, which follows the read phase.
    writes: bool,
}

/// A server of the quorum protocol, which stores a copy of every key and coordinates its clients'
/// requests.
pub struct Replica {
    me: Id,
    cells: BTreeMap<char, Cell>,
    tasks: BTreeMap<Request, Task>,
}

impl Server for Replica {
    type Message = Message;
    type Disk = BTreeMap<char, Cell>;

    fn start(cells: Self::Disk, io: &mut Io<Replica>) -> Replica {
        Replica { me: io.me(), cells, tasks: BTreeMap::new() }
    }

    /// Does nothing: this protocol has no timeouts.
    fn on_timer(&mut self, _: &mut Io<Replica>) {}

    fn on_request(&mut self, request: Request, io: &mut Io<Replica>) {
        let cell = self.cell(request.key);
        self.tasks.insert(request, Task { cell, responses: 0, writes: false });
        io.send_all(&Message::Read(request));
        self.on_response(request, cell, false, io);
    }

    fn on_message(&mut self, from: Id, message: Message, io: &mut Io<Replica>) {
        match message {
            Message::Read(request) => io.send(from, Message::Cell(request, self.cell(request.key))),
            Message::Write(request, cell) => {
                self.store(request.key, cell, io);
                io.send(from, Message::Written(request));
            }
            Message::Cell(request, cell) => self.on_response(request, cell, false, io),
            Message::Written(request) => self.on_response(request, NOTHING, true, io),
        }
    }

    fn view(&self) -> View {
        let text = |(key, (_, value)): (&char, &Cell)| match value {
            Some(value) => format!("{key}={value}"),
            None => format!("no {key}"),
        };
        let entry = |it: (&char, &Cell)| Entry { term: it.1.0.0, text: text(it) };
        let log: Vec<Entry> = self.cells.iter().map(entry).collect();
        let does = if self.tasks.is_empty() { "ready" } else { "asks" };
        // The server is coloured by the newest version that it has.
        let term = log.iter().map(|entry| entry.term).max().unwrap_or(0);
        View { does, term, settled: log.len(), log, ..View::default() }
    }

    fn describe(message: &Message) -> MessageLabel {
        match message {
            Message::Read(request) => {
                MessageLabel::new("Read", 0, format!("which {} do you have?", request.key))
            }
            Message::Cell(_, ((number, _), value)) => {
                let value = value.map_or("nothing".to_owned(), |value| value.to_string());
                MessageLabel::new("Read yes", *number, format!("{value}, version {number}"))
            }
            Message::Write(request, ((number, _), _)) => MessageLabel::new(
                "Write",
                *number,
                format!("take version {number} of {}", request.key),
            ),
            Message::Written(_) => MessageLabel::new("Write yes", 0, "I have it"),
        }
    }
}

impl Replica {
    fn cell(&self, key: char) -> Cell {
        self.cells.get(&key).copied().unwrap_or(NOTHING)
    }

    fn store(&mut self, key: char, cell: Cell, io: &mut Io<Replica>) {
        if cell.0 > self.cell(key).0 {
            self.cells.insert(key, cell);
            io.write(self.cells.clone());
        }
    }

    /// Counts a response, which may be this server's own. When the quorum is reached, starts the
    /// write phase or responds to the client.
    fn on_response(
        &mut self,
        request: Request,
        cell: Cell,
        is_written: bool,
        io: &mut Io<Replica>,
    ) {
        // Late responses, for a finished phase or request, are dropped.
        let Some(task) = self.tasks.get_mut(&request).filter(|task| task.writes == is_written)
        else {
            return;
        };
        task.responses += 1;
        if cell.0 > task.cell.0 {
            task.cell = cell;
        }
        let is_read = request.value.is_none();
        let one = if task.writes { io.makes(WRITE_ONE) } else { io.makes(READ_ONE) && is_read };
        // W is a majority, and R is the smallest quorum that intersects it: 3 and 3 of 5 servers, 4
        // and 3 of 6.
        let majority = io.servers() / 2 + 1;
        let enough = if task.writes { majority } else { io.servers() + 1 - majority };
        if task.responses < if one { 1 } else { enough } {
            return;
        }
        let ((number, _), seen) = task.cell;
        // Another request may have written a newer version on this server in the meantime.
        let number = number.max(self.cells.get(&request.key).map_or(0, |((number, _), _)| *number));
        if task.writes || (is_read && (io.makes(NO_WRITE_BACK) || io.makes(READ_ONE))) {
            self.tasks.remove(&request);
            io.respond(
                request,
                if is_read { ClientResponse::Value(seen) } else { ClientResponse::Done },
            );
            return;
        }
        if !is_read {
            task.cell = ((number + 1, self.me), request.value);
        }
        (task.writes, task.responses) = (true, 0);
        let cell = task.cell;
        self.store(request.key, cell, io);
        io.send_all(&Message::Write(request, cell));
        self.on_response(request, NOTHING, true, io);
    }
}
