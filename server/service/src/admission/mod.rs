//! Admission control keeps a member within its memory, and lets a light user pass a heavy one
//! (`docs/internals/design/admission.md`).
//!
//! - [`memory_budget`] counts the memory that is held for each client, and so bounds all queues;
//! - [`writes`] decides when a write is proposed;
//! - a [`fair_queue`] orders the requests that wait for the [`blocking_pool`];
//! - [`runtime_time`] divides the time of the threads on which requests are decoded and served;
//! - [`connections`] chooses the connection to evict when the [`fd_budget`] is used up;
//! - [`stall_timeout`] ends requests and responses that make no progress.
//!
//! Each divides its resource by user, host and connection: see [`client_id`].
//! The error for a rejected request names the [`Limit`](crate::Limit) that was reached.

pub mod blocking_pool;
pub mod client_id;
pub mod connections;
pub mod fair_queue;
pub mod fd_budget;
pub mod memory_budget;
pub mod response_stream;
pub mod runtime_time;
pub(crate) mod scheduler;
pub mod stall_timeout;
pub mod writes;
