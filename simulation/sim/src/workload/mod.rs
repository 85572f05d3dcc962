//! The clients: their operations, the corresponding requests to the store, and what they learn from
//! the responses.

mod action;
mod attempt;
pub(crate) mod auth_admins;
mod callers;
mod claims;
mod clients;
mod expected;
mod keys;
pub(crate) mod lease_clients;
mod naming;
mod needs;
mod operations;
mod outcome;
mod pace;
mod response;
mod selection;
mod tenant_admin;
mod watchers;
mod zookeeper;

pub use action::Action;
pub use attempt::{Attempt, Fate, WriteName};
pub(crate) use auth_admins::AuthAdmins;
pub(crate) use callers::root;
pub use claims::LockStep;
pub(crate) use claims::{CLAIMS, PROTECTED, is_of_lock, place_of};
pub(crate) use clients::{Client, Clients, Purpose, Request, SESSION_TTL_S, Waiting};
pub use expected::{Expected, Side};
pub use keys::{KeyState, OperationId};
pub(crate) use keys::{MAX_KEYS, name_of};
pub use lease_clients::LeaseAction;
pub(crate) use lease_clients::LeaseClients;
pub(crate) use needs::Need;
pub use operations::Content;
#[cfg(test)]
pub(crate) use operations::Operations;
pub(crate) use outcome::{Change, Outcome, Seen, View, change_of, outcome_of, view_of};
pub use response::{ClientResponse, Response};
pub use selection::{Filter, Selection};
pub(crate) use tenant_admin::TenantAdmin;
pub(crate) use watchers::{Watcher, Watchers, next_after};
pub(crate) use zookeeper::{Behavior, ZooKeeperClient};
pub use zookeeper::{Frame, ZooKeeperAction};
