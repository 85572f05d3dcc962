//! The background tasks of the service.

pub(crate) mod auth_ready;
pub(crate) mod auto_compaction;
pub(crate) mod endings;
pub(crate) mod history_growth;
pub(crate) mod lost_values;
pub(crate) mod memory_budget;
pub(crate) mod readiness;
pub(crate) mod root_user;
pub(crate) mod scrub;
pub(crate) mod secret;
pub(crate) mod space_warnings;
