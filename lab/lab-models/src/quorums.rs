//! Quorums of readers and writers, after Gifford (1979), with the read that writes back of Attiya,
//! Bar-Noy and Dolev (1995).
//!
//! There is no leader. Any server that is asked acts for the client: it asks the others for their
//! versions, and goes on when enough have answered. A write is enough when W servers have it, a
//! read when R have answered. If W + R is more than all servers, each read meets each write in one
//! server at least. Here W is a majority. Amazon's Aurora keeps six copies, two in each of three
//! zones, with W = 4 and R = 3. The mistakes show what less does.
//!
//! A read may meet a write that is still on its way, and see it, while the next one does not. So it
//! first brings what it has seen to a majority: [`NO_WRITE_BACK`] leaves that out.

use std::collections::BTreeMap;

use crate::server::{ClientResponse, Id, Io, Mistake, Request, Server, Words};
use crate::view::{Entry, View};

/// R = 1: a read asks nobody else.
pub const READ_ONE: Mistake = Mistake { name: "read-one", about: "read from one server" };
/// W = 1: a write is done when one server has it.
pub const WRITE_ONE: Mistake = Mistake { name: "write-one", about: "write to one server" };
/// A read answers what it has seen, though a majority may not have it.
pub const NO_WRITE_BACK: Mistake =
    Mistake { name: "no-write-back", about: "read without writing back" };

/// A version of a key: its number, and the server that made it, so that no two are equal. The
/// newest wins.
type Version = (u64, Id);
/// What a key has: its version and its value.
type Cell = (Version, Option<u32>);

const NOTHING: Cell = ((0, Id(0)), None);

/// What servers say to each other.
#[derive(Clone, Copy, Debug)]
pub enum Message {
    /// “What do you have?” For this request.
    Read(Request),
    /// This.
    Cell(Request, Cell),
    /// “Take this, if yours is older.”
    Write(Request, Cell),
    /// “I have it, or a newer one.”
    Written(Request),
}

/// What a server does for a client.
struct Task {
    /// The newest that it has seen, or what it writes.
    cell: Cell,
    /// How many have answered, with itself.
    responses: usize,
    /// First it reads, then it writes.
    writes: bool,
}

/// A server.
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

    /// Nothing depends on time.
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
        // The newest version that it has.
        let term = log.iter().map(|entry| entry.term).max().unwrap_or(0);
        View { does, term, settled: log.len(), log, ..View::default() }
    }

    fn describe(message: &Message) -> Words {
        match message {
            Message::Read(request) => {
                Words::new("Read", 0, format!("which {} do you have?", request.key))
            }
            Message::Cell(_, ((number, _), value)) => {
                let value = value.map_or("nothing".to_owned(), |value| value.to_string());
                Words::new("Read yes", *number, format!("{value}, version {number}"))
            }
            Message::Write(request, ((number, _), _)) => {
                Words::new("Write", *number, format!("take version {number} of {}", request.key))
            }
            Message::Written(_) => Words::new("Write yes", 0, "I have it"),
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

    /// A server has answered, perhaps this one itself. With enough answers, the request goes on.
    fn on_response(
        &mut self,
        request: Request,
        cell: Cell,
        is_written: bool,
        io: &mut Io<Replica>,
    ) {
        // Responses that nobody waits for any more are dropped.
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
        // A majority for writes, and just as many for reads that the two must meet: 3 and 3 of 5, 4
        // and 3 of 6.
        let majority = io.servers() / 2 + 1;
        let enough = if task.writes { majority } else { io.servers() + 1 - majority };
        if task.responses < if one { 1 } else { enough } {
            return;
        }
        let ((number, _), seen) = task.cell;
        // Another request may have written here since.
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
