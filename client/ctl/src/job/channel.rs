//! The socket between a job's guard and the process that has started it, and their messages.
//!
//! The socket is the guard's standard input. Its first byte carries the real standard input, for
//! the command. After that, each message is a line of words. Both ends run the same binary.

use std::io::{self, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::process::{Pid, Signal};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::time::Instant;

use super::{Deadline, Outcome, Role};

/// A message to the guard.
#[derive(Clone, Copy, Debug)]
pub(super) enum Order {
    Deadline(SharedDeadline),
    Start(Role),
    Terminate,
    /// The response to [`Report::Suspended`].
    Resume,
}

/// A message from the guard.
#[derive(Debug)]
pub(super) enum Report {
    /// The command runs, in this process group.
    Started(Pid),
    /// The terminal has stopped the command with this signal.
    Suspended(Signal),
    /// The command has exited, and its background processes have not.
    Lingering,
    /// The command has not started, for this reason.
    Failed(String),
    Ended(Outcome),
}

/// A [`Deadline`] as readings of [`shared_clock`], so that a delayed message does not postpone it.
#[derive(Clone, Copy, Debug)]
pub(super) struct SharedDeadline {
    pub(super) terminate_at: Duration,
    pub(super) kill_at: Duration,
}

impl From<Deadline> for SharedDeadline {
    fn from(deadline: Deadline) -> SharedDeadline {
        // In this order, a pause between the two readings makes the deadline earlier.
        let shared_now = shared_clock();
        let now = Instant::now();
        SharedDeadline {
            terminate_at: shared_now + deadline.terminate_at.duration_since(now),
            kill_at: shared_now + deadline.kill_at.duration_since(now),
        }
    }
}

/// Reads the monotonic clock. Unlike an `Instant`, the reading can be sent to another process.
pub(super) fn shared_clock() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().expect("the clock is not negative")
}

/// One end of the socket.
#[derive(Debug)]
pub(super) struct Channel {
    writer: UnixStream,
    lines: Lines<BufReader<tokio::net::UnixStream>>,
}

impl Channel {
    /// Creates a channel, and returns the socket that must become the guard's standard input.
    pub(super) fn open() -> io::Result<(Channel, UnixStream)> {
        let (own, guards) = UnixStream::pair()?;
        let stdin = io::stdin();
        let files = [stdin.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        assert!(control.push(SendAncillaryMessage::ScmRights(&files)), "there is space for it");
        sendmsg(&own, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
        Ok((Channel::new(own)?, guards))
    }

    /// Takes the guard's end of the channel. Also returns the standard input for the command.
    pub(super) fn accept() -> io::Result<(Channel, OwnedFd)> {
        let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        recvmsg(&socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())?;
        let stdin = match control.drain().next() {
            Some(RecvAncillaryMessage::ScmRights(mut files)) => files.next(),
            _ => None,
        };
        let stdin = stdin.ok_or(io::ErrorKind::UnexpectedEof)?;
        fcntl_setfd(&stdin, FdFlags::CLOEXEC)?;
        Ok((Channel::new(socket)?, stdin))
    }

    fn new(socket: UnixStream) -> io::Result<Channel> {
        socket.set_nonblocking(true)?;
        let reader = tokio::net::UnixStream::from_std(socket.try_clone()?)?;
        Ok(Channel { writer: socket, lines: BufReader::new(reader).lines() })
    }

    /// Sends a message without waiting. If the other process has ended, [`Self::receive`] shows it.
    pub(super) fn send(&self, message: &impl Message) {
        let _ = (&self.writer).write_all(format!("{}\n", message.encode()).as_bytes());
    }

    /// Returns the next message, or `None` if the other process has ended. Safe to cancel.
    pub(super) async fn receive<M: Message>(&mut self) -> Option<M> {
        let line = self.lines.next_line().await.ok()??;
        let (name, rest) = line.split_once(' ').unwrap_or((&line, ""));
        M::decode(name, rest)
    }
}

/// A message that is written as a line: a name, and then its fields.
pub(super) trait Message: Sized {
    fn encode(&self) -> String;
    fn decode(name: &str, fields: &str) -> Option<Self>;
}

impl Message for Order {
    fn encode(&self) -> String {
        match self {
            Order::Deadline(SharedDeadline { terminate_at, kill_at }) => {
                format!("deadline {} {}", terminate_at.as_micros(), kill_at.as_micros())
            }
            Order::Start(Role::Task) => "start-task".to_owned(),
            Order::Start(Role::Handler) => "start-handler".to_owned(),
            Order::Terminate => "terminate".to_owned(),
            Order::Resume => "resume".to_owned(),
        }
    }

    fn decode(name: &str, fields: &str) -> Option<Order> {
        Some(match name {
            "deadline" => {
                let (terminate_us, kill_us) = fields.split_once(' ')?;
                Order::Deadline(SharedDeadline {
                    terminate_at: Duration::from_micros(terminate_us.parse().ok()?),
                    kill_at: Duration::from_micros(kill_us.parse().ok()?),
                })
            }
            "start-task" => Order::Start(Role::Task),
            "start-handler" => Order::Start(Role::Handler),
            "terminate" => Order::Terminate,
            "resume" => Order::Resume,
            _ => return None,
        })
    }
}

impl Message for Report {
    fn encode(&self) -> String {
        match self {
            Report::Started(group) => format!("started {}", group.as_raw_nonzero()),
            Report::Suspended(signal) => format!("suspended {}", signal.as_raw()),
            Report::Lingering => "lingering".to_owned(),
            Report::Failed(why) => format!("failed {why}"),
            Report::Ended(Outcome { status, is_overdue }) => {
                format!("ended {} {is_overdue}", status.into_raw())
            }
        }
    }

    fn decode(name: &str, fields: &str) -> Option<Report> {
        Some(match name {
            "started" => Report::Started(Pid::from_raw(fields.parse().ok()?)?),
            "suspended" => Report::Suspended(Signal::from_named_raw(fields.parse().ok()?)?),
            "lingering" => Report::Lingering,
            "failed" => Report::Failed(fields.to_owned()),
            "ended" => {
                let (status, is_overdue) = fields.split_once(' ')?;
                let status = ExitStatus::from_raw(status.parse().ok()?);
                Report::Ended(Outcome { status, is_overdue: is_overdue.parse().ok()? })
            }
            _ => return None,
        })
    }
}
