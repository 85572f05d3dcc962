//! A fault-tolerant master for a MapReduce-style job: workers count the words in files, and the master adds their counts up. Any
//! worker and any minority of the masters may be killed, and every file still counts exactly once.
//!
//! ```sh
//! cluster=a=http://127.0.0.1:27011,b=http://127.0.0.1:27012,c=http://127.0.0.1:27013
//! masters=127.0.0.1:27021,127.0.0.1:27022,127.0.0.1:27023
//! word_count master a $cluster 127.0.0.1:27021 &    # and b, and c
//! word_count worker $masters &                      # as many as you like
//! word_count submit $masters /usr/share/common-licenses/*
//! ```
//!
//! A request and its response are one line of JSON each.

mod job;

use std::error::Error;
use std::io::{BufRead, Write};
use std::time::Duration;

use tenure_runtime::{Change, Member, Options};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::job::{Counts, Job, Request, Response};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_REQUEST_BYTES: u64 = 16 << 20;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [role, name, cluster, address] if role == "master" => master(name, cluster, address),
        [role, masters] if role == "worker" => worker(masters),
        [role, masters, files @ ..] if role == "submit" => submit(masters, files),
        _ => {
            Err("usage: word_count master NAME CLUSTER ADDRESS | worker MASTERS | submit MASTERS FILE..."
                .into())
        }
    }
}

#[tokio::main]
async fn master(name: &str, cluster: &str, address: &str) -> Result<()> {
    let member =
        Member::start(Options::new(name, format!("{name}.word_count"), cluster), Job::default()).await?;
    let listener = TcpListener::bind(address).await?;
    println!("listening at {}", listener.local_addr()?);
    let mut changes = member.changes();
    loop {
        tokio::select! {
            accepted = listener.accept() => drop(tokio::spawn(serve(member.clone(), accepted?.0))),
            change = changes.next() => match change {
                Some(Change::Leadership(now)) if now.is_leader => println!("leader of term {}", now.raft_term),
                Some(_) => {}
                None => return Ok(member.stopped().await?),
            },
        }
    }
}

/// Every master serves every request. After an error it closes the connection, and the client tries another one.
async fn serve(member: Member<Job>, mut stream: TcpStream) -> Result<()> {
    let mut line = String::new();
    BufReader::new((&mut stream).take(MAX_REQUEST_BYTES)).read_line(&mut line).await?;
    let response = match serde_json::from_str(&line)? {
        Request::Result => member.read(Job::result).await?,
        request => member.propose(request).await?,
    };
    Ok(stream.write_all(&serde_json::to_vec(&response)?).await?)
}

fn worker(masters: &str) -> Result<()> {
    loop {
        let Response::Task(file) = call(masters, &Request::Assign) else {
            std::thread::sleep(POLL_INTERVAL);
            continue;
        };
        println!("counting {file}");
        let mut counts = Counts::new();
        let text = String::from_utf8_lossy(&std::fs::read(&file)?).to_lowercase();
        for word in text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()) {
            *counts.entry(word.to_owned()).or_default() += 1;
        }
        call(masters, &Request::Complete(file, counts));
    }
}

fn submit(masters: &str, files: &[String]) -> Result<()> {
    let files = files.iter().map(|file| Ok(std::fs::canonicalize(file)?.display().to_string()));
    call(masters, &Request::Submit(files.collect::<Result<_>>()?));
    loop {
        if let Response::Counts(counts) = call(masters, &Request::Result) {
            let mut out = std::io::stdout().lock();
            return Ok(counts.iter().try_for_each(|(word, count)| writeln!(out, "{count} {word}"))?);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Asks the masters in turn until one responds.
fn call(masters: &str, request: &Request) -> Response {
    let attempt = |address| -> Result<Response> {
        let mut stream = std::net::TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        stream.write_all(format!("{}\n", serde_json::to_string(request)?).as_bytes())?;
        let mut line = String::new();
        std::io::BufReader::new(stream).read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    };
    loop {
        if let Some(response) = masters.split(',').find_map(|address| attempt(address).ok()) {
            return response;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
