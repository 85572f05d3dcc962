//! Verifies the Kerberos logins of ZooKeeper clients for a member of Tenure.
//!
//! A member starts `tenure-kerberos PRINCIPAL` with its keytab in `KRB5_KTNAME`, and exchanges
//! lines with it over standard input and output. So the member itself needs no Kerberos library,
//! and survives a crash of that library.
//!
//! ```text
//! greeting = "ready" default_realm | "failed" message
//! request  = ("begin" | "step") login_id base64(token)
//! response = "continue" base64(token) | "done" base64(principal)
//!          | "refused" message        the credentials are bad
//!          | "failed" message         another attempt may succeed
//! ```
//!
//! `tenure zk migrate` starts `tenure-kerberos --log-in PRINCIPAL`, which then acts as a client. It
//! prints responses of the same form, and reads `base64(token)` after each `continue`.
#![forbid(unsafe_code)]

mod client;
mod login;

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::process::ExitCode;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::login::{Failure, Login, Progress, Service};

/// The maximum number of unfinished logins. A further one replaces the oldest.
const MAX_LOGINS: usize = 4096;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match &arguments[..] {
        [principal] if !principal.starts_with('-') => serve(principal),
        [flag, principal] if flag == "--log-in" => log_in(principal),
        _ => {
            eprintln!("`tenure serve` starts this program if its JAAS file asks for Kerberos");
            return ExitCode::from(2);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("tenure-kerberos: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Responds to requests until the member closes the pipe.
fn serve(principal: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let service = match Service::new(principal) {
        Ok(service) => service,
        Err(failure) => return writeln!(out, "{}", describe(&failure)),
    };
    writeln!(out, "ready {}", service.default_realm)?;
    let mut logins = BTreeMap::new();
    for line in io::stdin().lock().lines() {
        let line = line?;
        let (is_first, id, token) = parse(&line).ok_or(io::ErrorKind::InvalidData)?;
        let login = if is_first { Some(Login::new()) } else { logins.remove(&id) };
        let unknown = || Failure::Transient("the login has taken too long".to_owned());
        match login.ok_or_else(unknown).and_then(|login| login.step(&service, &token)) {
            Ok(Progress::Continue(login, token)) => {
                if logins.len() >= MAX_LOGINS {
                    logins.pop_first();
                }
                logins.insert(id, login);
                writeln!(out, "continue {}", BASE64_STANDARD.encode(token))?;
            }
            Ok(Progress::Done(client)) => writeln!(out, "done {}", BASE64_STANDARD.encode(client))?,
            Err(failure) => writeln!(out, "{}", describe(&failure))?,
        }
    }
    Ok(())
}

/// Logs in to a member, whose tokens are relayed through standard input and output.
fn log_in(principal: &str) -> io::Result<()> {
    let exchange = |token: &[u8]| {
        writeln!(io::stdout(), "continue {}", BASE64_STANDARD.encode(token))?;
        let mut line = String::new();
        io::stdin().read_line(&mut line)?;
        BASE64_STANDARD.decode(line.trim_end()).map_err(io::Error::other)
    };
    let transient = |error: io::Error| Failure::Transient(error.to_string());
    match client::log_in(principal, |token| exchange(token).map_err(transient)) {
        Ok(()) => writeln!(io::stdout(), "done "),
        Err(failure) => writeln!(io::stdout(), "{}", describe(&failure)),
    }
}

fn parse(line: &str) -> Option<(bool, u64, Vec<u8>)> {
    let (verb, rest) = line.split_once(' ')?;
    let (id, token) = rest.split_once(' ')?;
    Some((verb == "begin", id.parse().ok()?, BASE64_STANDARD.decode(token).ok()?))
}

fn describe(failure: &Failure) -> String {
    let (word, message) = match failure {
        Failure::BadCredentials(message) => ("refused", message),
        Failure::Transient(message) => ("failed", message),
    };
    // A message may quote a client's token, and must stay one short line.
    format!("{word} {:.500}", message.replace(char::is_control, " ").trim())
}
