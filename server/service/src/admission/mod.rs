//! Admission control and backpressure, in five mechanisms (`docs/internals/design/admission.md`):
//!
//! - [`connections`] chooses the connection to evict when the [`fd_budget`] is used up;
//! - [`memory_budget`] counts the memory that is held for each client;
//! - [`fair_queue`] orders the requests that wait for [`write_admission`], the [`blocking_pool`] or
//!   a lease renewal; a write first waits for its [`write_rates`];
//! - [`runtime_time`] divides the time of the threads on which requests are decoded and served;
//! - [`stall_timeout`] ends requests and responses that make no progress.
//!
//! Each divides its resource by user, host and connection: see [`client_id`].
//! The error for a rejected request names the [`Limit`](crate::Limit) that was reached.

pub mod blocking_pool;
pub mod client_id;
pub mod connections;
mod contention;
pub mod fair_queue;
pub mod fd_budget;
mod load_shedding;
pub mod memory_budget;
pub mod response_stream;
pub mod runtime_time;
pub(crate) mod scheduler;
pub mod stall_timeout;
pub mod write_admission;
pub mod write_rates;
pub(crate) mod write_window;
