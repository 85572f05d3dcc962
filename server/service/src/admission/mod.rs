//! Admission control and backpressure, in four mechanisms:
//!
//! - [`connections`] chooses the connection to evict when the [`fd_budget`] is used up;
//! - [`memory_budget`] counts the memory that is held for each client;
//! - [`fair_queue`] orders the requests that wait for [`write_admission`], the [`blocking_pool`] or
//!   a lease renewal; a write first waits for the rate of its user;
//! - [`stall_timeout`] ends requests and responses that make no progress.
//!
//! The error for a rejected request names the [`Limit`](crate::Limit) that was reached.

pub mod blocking_pool;
pub mod connections;
pub mod fair_queue;
pub mod fd_budget;
mod load_shedding;
pub mod memory_budget;
pub mod response_stream;
mod scheduler;
pub mod stall_timeout;
pub mod write_admission;
pub(crate) mod write_rates;
pub(crate) mod write_window;
