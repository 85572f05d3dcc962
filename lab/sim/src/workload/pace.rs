//! The request rate of open-loop clients, which do not wait for responses: clients with leases, and
//! operators who change the users.

use tenure_testkit::Random;

/// So often a pause is doubled at most.
const MAX_DOUBLINGS: u32 = 5;

/// Like a well-made client, it backs off while its requests have no effect. So it does not keep a
/// slow cluster from serving others.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Pace {
    /// The number of requests since the last one that had an effect.
    unanswered: u32,
}

impl Pace {
    /// When to make the request after this one.
    pub(crate) fn next_in_us(&mut self, mean_us: u64, random: &mut Random) -> u64 {
        let pause_us = random.exponential(mean_us) << self.unanswered.min(MAX_DOUBLINGS);
        self.unanswered += 1;
        pause_us
    }

    /// A request had an effect.
    pub(crate) fn on_effect(&mut self) {
        self.unanswered = 0;
    }
}
