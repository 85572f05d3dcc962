//! One record for each request of any protocol, and everything that is fed from it
//! (`docs/internals/design/front-ends.md`).
//!
//! A front end begins a [`Recording`] when a request arrives. The service
//! [notes](crate::RequestContext::note) the keys, the revision and the times while it serves the
//! request. When the recording ends, the [`Recorder`] passes the [`Record`] to the load statistics,
//! the log, the [`AuditLog`] and the [`Tracer`].

mod audit;
mod audit_budget;
mod describe;
mod effect;
mod holders;
mod load;
mod load_shares;
mod log;
mod origin;
mod record;
mod recorder;

pub use audit::{AuditBatch, AuditLog};
pub(crate) use describe::describe_change;
pub use load::{Load, LoadRow, LoadTable};
pub use origin::{Address, Origin, Protocol};
pub use record::{Class, KeyWrite, Phases, Record, Verdict, escape_key, time_between};
pub use recorder::{RecordOptions, Recorder, Recording, SharedRecording, Tracer};
