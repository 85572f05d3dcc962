//! The log of requests that several protocols keep.

use crate::server::{ClientResponse, Request};
use crate::view::Entry;

/// A log entry: a client request, and the term, epoch or view in which it was appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Logged {
    /// The term, epoch or view in which the entry was appended.
    pub term: u64,
    /// The client request.
    pub request: Request,
}

/// Converts a log to entries for display.
pub(crate) fn entries(log: &[Logged]) -> Vec<Entry> {
    let text = |request: Request| match request.value {
        Some(value) => format!("{}={value}", request.key),
        None => request.to_string(),
    };
    log.iter().map(|logged| Entry { term: logged.term, text: text(logged.request) }).collect()
}

/// Returns the response to `request` if it is executed after all entries of `log`.
pub(crate) fn respond_after(log: &[Logged], request: Request) -> ClientResponse {
    if request.value.is_some() {
        return ClientResponse::Done;
    }
    let writes = log.iter().rev().map(|logged| logged.request);
    ClientResponse::Value(
        writes.filter(|write| write.key == request.key).find_map(|write| write.value),
    )
}
