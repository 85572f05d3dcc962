//! One node's process. Every wait for it has a deadline, and every buffer has a limit.

use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use mio::unix::pipe::{Receiver, Sender};
use mio::{Events, Interest, Poll, Token};
use tenure_raft_tester::ProgramError;
use tenure_raft_tester::protocol::quote;

/// The maximum length of a line on stdout.
const MAX_LINE_BYTES: usize = 4 << 20;
/// The maximum amount of stderr for one input.
const MAX_STDERR_BYTES: usize = 4 << 20;
/// The amount of a step's stderr that is kept from its beginning, and also from its end.
const KEPT_STDERR_BYTES: usize = 4 << 10;
/// The maximum resident memory of a node, with its descendants.
const MAX_MEMORY_KIB: u64 = 2 << 20;
/// The interval at which a node's process is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A process group that is killed when this value is dropped, or when the tester dies in any way.
///
/// The group's leader is a shell that waits for the end of a pipe from the tester. A signal handler
/// would miss SIGKILL, which is how a grader enforces its time limit.
struct Group(Child);

impl Group {
    fn new() -> io::Result<Group> {
        let script = "trap '' HUP INT TERM TSTP TTIN TTOU; read other; read end; \
                      [ $other ] && kill -s KILL -- -$other; kill -s KILL 0";
        Command::new("/bin/sh")
            .args(["-c", script])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .map(Group)
    }

    /// Includes the group that `child` creates if it is a wrapper such as `timeout`.
    fn adopt(&mut self, child: &Child) -> io::Result<()> {
        let line = format!("{}\n", child.id());
        self.0.stdin.as_mut().expect("stdin is piped").write_all(line.as_bytes())
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // Waiting closes the pipe first.
        let _ = self.0.wait();
    }
}

pub(crate) struct Process {
    child: Child,
    _group: Group,
    poll: Poll,
    events: Events,
    stdin: Sender,
    stdout: Stream,
    stderr: Stream,
    step_timeout: Duration,
    /// Whether a line has been sent.
    has_input: bool,
    deadline: Instant,
    next_check: Instant,
}

/// An output pipe, and the bytes that have been read from it but not yet used.
struct Stream {
    pipe: Receiver,
    buffer: Vec<u8>,
    is_closed: bool,
}

impl Stream {
    fn new(mut pipe: Receiver, poll: &Poll) -> io::Result<Stream> {
        pipe.set_nonblocking(true)?;
        poll.registry().register(&mut pipe, Token(0), Interest::READABLE)?;
        Ok(Stream { pipe, buffer: Vec::new(), is_closed: false })
    }

    /// Reads what is available, until the buffer has more than `limit` bytes.
    fn fill(&mut self, limit: usize) {
        let mut chunk = [0; 4096];
        while !self.is_closed && self.buffer.len() <= limit {
            match self.pipe.read(&mut chunk) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Ok(0) | Err(_) => self.is_closed = true,
                Ok(count) => self.buffer.extend_from_slice(&chunk[..count]),
            }
        }
    }

    fn quote_first_line(&self) -> String {
        quote(String::from_utf8_lossy(&self.buffer).trim().lines().next().unwrap_or_default())
    }
}

impl Process {
    /// Starts `command`, which is a program and its arguments.
    pub(crate) fn spawn(command: &[String], step_timeout: Duration) -> io::Result<Process> {
        let mut group = Group::new()?;
        let poll = Poll::new()?;
        let mut child = Command::new(&command[0])
            .args(&command[1..])
            // Python would otherwise order a set of strings differently in each process.
            .env("PYTHONHASHSEED", "0")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(group.0.id() as i32)
            .spawn()?;
        group.adopt(&child)?;
        let mut stdin = Sender::from(child.stdin.take().expect("stdin is piped"));
        stdin.set_nonblocking(true)?;
        poll.registry().register(&mut stdin, Token(0), Interest::WRITABLE)?;
        Ok(Process {
            stdin,
            stdout: Stream::new(child.stdout.take().expect("stdout is piped").into(), &poll)?,
            stderr: Stream::new(child.stderr.take().expect("stderr is piped").into(), &poll)?,
            child,
            _group: group,
            poll,
            events: Events::with_capacity(3),
            step_timeout,
            has_input: false,
            deadline: Instant::now(),
            next_check: Instant::now(),
        })
    }

    /// Sends a line, and begins the time limit of its step.
    pub(crate) fn send(&mut self, line: &str) -> Result<(), ProgramError> {
        if self.has_input {
            self.stdout.fill(MAX_LINE_BYTES);
        }
        self.has_input = true;
        if !self.stdout.buffer.trim_ascii().is_empty() {
            let text = self.stdout.quote_first_line();
            return Err(ProgramError::Protocol(format!(
                "had sent idle twice, or a line after idle: {text}"
            )));
        }
        self.deadline = Instant::now() + self.step_timeout;
        let line = format!("{line}\n");
        let mut rest = line.as_bytes();
        while !rest.is_empty() {
            match self.stdin.write(rest) {
                Ok(count) => rest = &rest[count..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.wait()?,
                // The node's remaining output and its exit status say more than a broken pipe.
                Err(_) => break,
            }
        }
        Ok(())
    }

    /// Returns the next line on stdout, without its terminator.
    pub(crate) fn receive(&mut self) -> Result<String, ProgramError> {
        let mut searched = 0;
        loop {
            let buffer = &mut self.stdout.buffer;
            if let Some(offset) = buffer[searched..].iter().position(|byte| *byte == b'\n') {
                let end = searched + offset;
                let line = String::from_utf8_lossy(&buffer[..end]).into_owned();
                buffer.drain(..=end);
                return Ok(line);
            }
            searched = buffer.len();
            if searched > MAX_LINE_BYTES {
                let text = self.stdout.quote_first_line();
                let limit = MAX_LINE_BYTES >> 20;
                return Err(ProgramError::Flood(format!(
                    "wrote a line of over {limit} MiB: {text}"
                )));
            }
            self.wait()?;
        }
    }

    /// Waits until a pipe may be ready, and reads both outputs.
    fn wait(&mut self) -> Result<(), ProgramError> {
        // A process can be reaped only shortly after it has closed its pipes.
        let is_closed = self.stdout.is_closed;
        let timeout = if is_closed { Duration::from_millis(1) } else { CHECK_INTERVAL };
        // If the wait is interrupted, the caller repeats it.
        let _ = self.poll.poll(&mut self.events, Some(timeout));
        let now = Instant::now();
        // The process is checked before the pipes are read, so that its last lines are not missed.
        let health = if is_closed || now >= self.next_check { self.check(now) } else { Ok(()) };
        let before = self.stdout.buffer.len();
        self.stdout.fill(MAX_LINE_BYTES);
        // Whatever the node wrote to stderr before those bytes is in its pipe by now.
        self.stderr.fill(MAX_STDERR_BYTES);
        if self.stderr.buffer.len() > MAX_STDERR_BYTES {
            let limit = MAX_STDERR_BYTES >> 20;
            return Err(ProgramError::Flood(format!("wrote over {limit} MiB to stderr")));
        }
        let has_line = self.stdout.buffer[before..].contains(&b'\n');
        if has_line && matches!(health, Err(ProgramError::Exit(_))) { Ok(()) } else { health }
    }

    fn check(&mut self, now: Instant) -> Result<(), ProgramError> {
        self.next_check = now + CHECK_INTERVAL;
        if let Ok(Some(status)) = self.child.try_wait() {
            return Err(ProgramError::Exit(format!("ended with {status}")));
        }
        if resident_kib(self.child.id()) > MAX_MEMORY_KIB {
            let limit = MAX_MEMORY_KIB >> 20;
            return Err(ProgramError::Hang(format!("used over {limit} GiB of memory")));
        }
        if now < self.deadline {
            return Ok(());
        }
        let seconds = self.step_timeout.as_secs();
        Err(ProgramError::Hang(match self.stdout.quote_first_line() {
            _ if self.stdout.is_closed => "closed its stdout".to_owned(),
            text if text.is_empty() => format!("wrote no idle within {seconds} s"),
            text => format!("wrote no newline within {seconds} s after: {text}"),
        }))
    }

    /// Returns the text on stderr since the previous call, without the middle of a long text.
    pub(crate) fn take_stderr(&mut self) -> String {
        let bytes = std::mem::take(&mut self.stderr.buffer);
        let omitted = bytes.len().saturating_sub(2 * KEPT_STDERR_BYTES);
        if omitted == 0 {
            return String::from_utf8_lossy(&bytes).into_owned();
        }
        let head = String::from_utf8_lossy(&bytes[..KEPT_STDERR_BYTES]);
        let tail = String::from_utf8_lossy(&bytes[KEPT_STDERR_BYTES + omitted..]);
        format!("{head}\n[…]\n{tail}")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These fail only if the process is gone. Its descendants end with the group.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the resident memory of a process and its descendants on Linux, and 0 elsewhere.
fn resident_kib(root: u32) -> u64 {
    let mut total = 0;
    let mut pending = vec![root.to_string()];
    while let Some(pid) = pending.pop() {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let value = status.split_whitespace().skip_while(|word| *word != "VmRSS:").nth(1);
        total += value.and_then(|kib| kib.parse().ok()).unwrap_or(0);
        for thread in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
            let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            pending.extend(children.split_whitespace().map(str::to_owned));
        }
    }
    total
}
