//! The supervisor's decisions, as pure functions of one [`Observation`].
//!
//! Every decision that could lose data rests on something that a process has reported. A missing
//! response only ever causes waiting.

mod action;
mod lifecycle;
mod membership;
mod observation;
mod quorum;
mod recovery;
mod shutdown;

pub(crate) use self::action::{Action, Origin};
pub(crate) use self::lifecycle::{next_action, yields_to_update};
pub(crate) use self::membership::{Change, is_founded, needed_changes, warning};
pub(crate) use self::observation::Observation;
pub(crate) use self::recovery::{known_recoveries, refusal};
pub(crate) use self::shutdown::reason_to_stay;

#[cfg(test)]
mod tests;
