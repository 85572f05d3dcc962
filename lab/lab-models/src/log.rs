//! The log of requests that several protocols keep.

use crate::server::{ClientResponse, Request};
use crate::view::Entry;

/// A request in a log, and the term, epoch or view in which it got there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Logged {
    /// The term, epoch or view.
    pub term: u64,
    /// What a client asked.
    pub request: Request,
}

/// A log as it can be seen.
pub(crate) fn entries(log: &[Logged]) -> Vec<Entry> {
    let text = |request: Request| match request.value {
        Some(value) => format!("{}={value}", request.key),
        None => request.to_string(),
    };
    log.iter().map(|logged| Entry { term: logged.term, text: text(logged.request) }).collect()
}

/// What a client is told whose request is executed after all of this log.
pub(crate) fn respond_after(log: &[Logged], request: Request) -> ClientResponse {
    if request.value.is_some() {
        return ClientResponse::Done;
    }
    let writes = log.iter().rev().map(|logged| logged.request);
    ClientResponse::Value(
        writes.filter(|write| write.key == request.key).find_map(|write| write.value),
    )
}
