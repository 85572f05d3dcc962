//! The simulated network: the messages in flight, and the faults of links.

use std::collections::{BTreeMap, BTreeSet};

use crate::protocol::Capabilities;
use crate::random::Random;
use crate::script::{Link, LinkFault};
use crate::trace::Message;

/// The number of minimal message delays in an election timeout.
const DELAYS_PER_TIMEOUT: u64 = 30;
/// The number of messages in flight at which duplication stops. A correct leader that answers each
/// reply with more entries would otherwise see its messages multiply in every round trip.
const CONGESTION: usize = 128;

#[derive(Default)]
pub(crate) struct Network {
    seed: u64,
    pub(super) faults: BTreeSet<(Link, LinkFault)>,
    /// All messages that have been sent.
    pub(super) messages: Vec<Message>,
    /// The messages in flight: the time of arrival, and the position in `messages`.
    in_flight: BTreeSet<(u64, usize)>,
    links: BTreeMap<Link, LinkState>,
}

#[derive(Default)]
struct LinkState {
    last_sent_ms: u64,
    /// The number of messages that were sent at `last_sent_ms`.
    burst: u64,
    last_arrival_ms: u64,
}

impl Network {
    pub(super) fn new(seed: u64) -> Network {
        Network { seed, ..Network::default() }
    }

    /// Sends a message, and decides its time of arrival or its loss.
    pub(super) fn send(&mut self, mut message: Message, capabilities: &Capabilities) {
        let Message { link, sent_ms, .. } = message;
        let state = self.links.entry(link).or_default();
        state.burst = if state.last_sent_ms == sent_ms { state.burst + 1 } else { 1 };
        state.last_sent_ms = sent_ms;
        let key = [self.seed, link.0.0 as u64, link.1.0 as u64, sent_ms, state.burst];
        let mut random = Random::keyed(&key);
        let has = |fault| self.faults.contains(&(link, fault));
        let timeout_ms = capabilities.timeout_ms();
        let delay_ms = timeout_ms.div_ceil(DELAYS_PER_TIMEOUT);

        message.arrives_ms = sent_ms + delay_ms + random.below(delay_ms / 2 + 1);
        if has(LinkFault::Delay) {
            message.arrives_ms += timeout_ms / 2;
        }
        if random.one_in(2) && has(LinkFault::Reorder) {
            message.arrives_ms += random.below(3 * timeout_ms);
        }
        // A healthy link keeps the order, so that each reordering in a report has a visible cause.
        if capabilities.ordered_links || !(has(LinkFault::Delay) || has(LinkFault::Reorder)) {
            message.arrives_ms = message.arrives_ms.max(state.last_arrival_ms);
            state.last_arrival_ms = message.arrives_ms;
        }
        if has(LinkFault::Cut) || (has(LinkFault::Lose) && random.one_in(2)) {
            message.lost_ms = Some(sent_ms);
            self.messages.push(message);
            return;
        }
        // Without sessions, a node need not recognize a request that it has seen before.
        let may_duplicate = message.client.is_none() && self.in_flight.len() < CONGESTION;
        let duplicate = (has(LinkFault::Double) && may_duplicate).then(|| {
            let limit_ms = if random.one_in(2) { delay_ms } else { timeout_ms };
            Message { arrives_ms: message.arrives_ms + random.below(limit_ms), ..message.clone() }
        });
        for message in [message].into_iter().chain(duplicate) {
            self.in_flight.insert((message.arrives_ms, self.messages.len()));
            self.messages.push(message);
        }
    }

    pub(super) fn next_arrival_ms(&self) -> Option<u64> {
        self.in_flight.first().map(|(at_ms, _)| *at_ms)
    }

    /// Removes the next message in flight, and returns it unless its link is cut.
    pub(super) fn receive(&mut self) -> Option<Message> {
        let (at_ms, position) = self.in_flight.pop_first()?;
        let message = &mut self.messages[position];
        if self.faults.contains(&(message.link, LinkFault::Cut)) {
            message.lost_ms = Some(at_ms);
            return None;
        }
        Some(message.clone())
    }

    /// Returns the link of each message in flight.
    pub(crate) fn busy_links(&self) -> Vec<Link> {
        self.in_flight.iter().map(|(_, position)| self.messages[*position].link).collect()
    }

    /// Returns the number of messages in flight on `link`.
    pub(crate) fn in_flight_on(&self, link: Link) -> usize {
        self.in_flight.iter().filter(|(_, position)| self.messages[*position].link == link).count()
    }

    /// Drops the `nth` oldest message in flight on `link`, counted from 1, and returns its kind.
    pub(super) fn drop_message(&mut self, link: Link, nth: usize, now_ms: u64) -> Option<String> {
        let position = self.take(link, nth)?;
        self.messages[position].lost_ms = Some(now_ms);
        Some(self.messages[position].kind())
    }

    /// Delays the `nth` oldest message in flight on `link`, counted from 1, and returns its kind.
    pub(super) fn hold_message(&mut self, link: Link, nth: usize, ms: u64) -> Option<String> {
        let position = self.take(link, nth)?;
        let message = &mut self.messages[position];
        message.arrives_ms += ms;
        self.in_flight.insert((message.arrives_ms, position));
        Some(message.kind())
    }

    fn take(&mut self, link: Link, nth: usize) -> Option<usize> {
        let positions: BTreeSet<usize> = self.in_flight.iter().map(|(_, at)| *at).collect();
        let mut on_link = positions.into_iter().filter(|at| self.messages[*at].link == link);
        let position = on_link.nth(nth.checked_sub(1)?)?;
        self.in_flight.remove(&(self.messages[position].arrives_ms, position));
        Some(position)
    }
}
