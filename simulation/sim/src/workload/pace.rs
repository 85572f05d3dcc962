//! The request rate of open-loop clients, which do not wait for responses: clients with leases, and
//! operators who change the users.

use tenure_sim_cluster::Random;

/// The maximum number of times that the backoff doubles the delay between requests.
const MAX_DOUBLINGS: u32 = 5;

/// The exponential backoff of an open-loop client. The client slows down while its requests have no
/// effect, so that it does not keep a slow cluster from serving others.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Backoff {
    /// The number of requests since the last one that had an effect.
    without_response: u32,
}

impl Backoff {
    /// Counts a request, and draws the delay until the next one, in microseconds. `mean_us` is the
    /// mean delay without backoff.
    pub(crate) fn next_in_us(&mut self, mean_us: u64, random: &mut Random) -> u64 {
        let pause_us = random.exponential(mean_us) << self.without_response.min(MAX_DOUBLINGS);
        self.without_response += 1;
        pause_us
    }

    /// Resets the backoff after a request has had an effect.
    pub(crate) fn on_effect(&mut self) {
        self.without_response = 0;
    }
}
