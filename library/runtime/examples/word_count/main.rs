//! MapReduce with a fault-tolerant master: map tasks count the words in files, and reduce tasks add
//! up the counts. Any worker and any minority of the masters may be killed, and every file is still
//! counted exactly once. An unreadable input fails only its own job.
//!
//! The workers need access to the inputs, and to the directory in which `submit` runs.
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
mod work;

use std::error::Error;
use std::io::{BufRead, Write};
use std::time::Duration;

use tenure_runtime::{Change, Failure, Member, Options, ProposeError};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::job::{Master, Request, Response};
use crate::work::Counts;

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
            Err("usage: word_count master NAME CLUSTER ADDRESS | worker MASTERS | submit MASTERS \
                 FILE..."
                .into())
        }
    }
}

#[tokio::main]
async fn master(name: &str, cluster: &str, address: &str) -> Result<()> {
    let member =
        Member::start(Options::new(name, format!("{name}.word_count"), cluster), Master::default())
            .await?;
    let listener = TcpListener::bind(address).await?;
    println!("listening at {}", listener.local_addr()?);
    let mut changes = member.changes();
    loop {
        tokio::select! {
            accepted = listener.accept() => drop(tokio::spawn(serve(member.clone(), accepted?.0))),
            change = changes.next() => match change {
                Some(Change::Leadership(now)) if now.is_leader => {
                    println!("leader of term {}", now.term);
                }
                Some(_) => {}
                None => return Ok(member.stopped().await?),
            },
        }
    }
}

/// Serves the one request of a connection. Any master can serve any request. After an error the
/// connection is closed, and the client tries another master.
async fn serve(member: Member<Master>, mut stream: TcpStream) -> Result<()> {
    let mut line = String::new();
    BufReader::new((&mut stream).take(MAX_REQUEST_BYTES)).read_line(&mut line).await?;
    let response = match serde_json::from_str(&line)? {
        Request::Status(job) => member.read(move |master| master.status(&job)).await?,
        request => match member.propose(request).await {
            // Every master has the same size limit, so the client must not retry.
            Err(ProposeError::NotExecuted(Failure::TooLarge)) => {
                Response::Finished(Err("too many inputs".to_owned()))
            }
            response => response?,
        },
    };
    Ok(stream.write_all(&serde_json::to_vec(&response)?).await?)
}

fn worker(masters: &str) -> ! {
    loop {
        if let Response::Task(attempt, work) = call(masters, &Request::Assign) {
            let result = work::run(&attempt, &work);
            call(masters, &Request::Report(attempt, result));
        } else {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn submit(masters: &str, files: &[String]) -> Result<()> {
    let current = std::env::current_dir()?;
    current.to_str().ok_or("the name of the current directory is not UTF-8")?;
    let directory = tempfile::TempDir::with_prefix_in("word_count.", &current)?;
    let job = directory.path();
    let inputs = files.iter().map(|file| current.join(file)).collect();
    let mut request = Request::Submit(job.to_owned(), inputs);
    let result = loop {
        if let Response::Finished(result) = call(masters, &request) {
            break result;
        }
        request = Request::Status(job.to_owned());
        std::thread::sleep(POLL_INTERVAL);
    };
    call(masters, &Request::Remove(job.to_owned()));

    let mut counts = Counts::new();
    for (partition, attempt) in result?.into_iter().enumerate() {
        counts.extend(work::read(job, attempt, partition)?);
    }
    let mut out = std::io::stdout().lock();
    Ok(counts.iter().try_for_each(|(word, count)| writeln!(out, "{count} {word}"))?)
}

/// Sends a request to the masters in turn until one responds, and returns the response.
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
