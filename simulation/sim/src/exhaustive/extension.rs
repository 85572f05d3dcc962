//! The history of one request to extend timers, and the two properties on which leases and
//! ZooKeeper's sessions rely once it is confirmed.

use std::collections::BTreeMap;

use tenure_raft::{EntryId, NodeId, Term};
use tenure_replica::extension_quorum::{Testimony, confirmed_winner, may_promise};

use super::property::require;
use super::server::Server;
use crate::checkers::CheckResult;

/// The responses to the request so far. Any responder may be the member that has asked.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Extension {
    /// The latest term that had a leader when the request was sent.
    latest_term: Term,
    responses: BTreeMap<NodeId, Testimony>,
    /// The last term that each responder has led.
    led_terms: BTreeMap<NodeId, Term>,
    /// The log of each responder that has made a promise, which ends with the request's entry.
    logs: BTreeMap<NodeId, Vec<EntryId>>,
    /// The log of the confirmed winner, if it has made a promise.
    promised: Vec<EntryId>,
}

impl Extension {
    pub(super) fn new(latest_term: Term) -> Extension {
        Extension { latest_term, ..Extension::default() }
    }

    /// Records a response. If that confirms the request, checks that no leader was later than the
    /// winner when it was sent.
    pub(super) fn on_response(
        &mut self,
        server: &Server,
        testimony: Testimony,
        led_term: Term,
    ) -> CheckResult {
        let id = server.node.id();
        if self.responses.contains_key(&id) {
            return Ok(());
        }
        self.responses.insert(id, testimony);
        self.led_terms.insert(id, led_term);
        if may_promise(&server.node) {
            self.logs.insert(id, server.log.iter().map(|entry| entry.id).collect());
        }
        let Some(winner) = confirmed_winner(server.node.configuration(), &self.responses) else {
            return Ok(());
        };
        self.promised = self.logs.get(&winner).cloned().unwrap_or_default();
        require("extension-by-latest-leader", self.led_terms[&winner] >= self.latest_term, || {
            format!("{id} relies on {winner}, but term {} had a leader", self.latest_term)
        })
    }

    /// Checks that the committed log follows the log of the promise, until a later term begins.
    pub(super) fn check_promise(&self, committed: impl Iterator<Item = EntryId>) -> CheckResult {
        let Some(last) = self.promised.last() else { return Ok(()) };
        let other = committed.zip(&self.promised).find(|(entry, promised)| entry != *promised);
        require("promise-kept", other.is_none_or(|(entry, _)| entry.term > last.term), || {
            format!("the promise at {last} did not know a committed entry: {other:?}")
        })
    }
}
