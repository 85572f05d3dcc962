//! Clusters with slow or cut links, and with slow disks.

#![allow(dead_code, reason = "no command uses these modules yet")]

mod dialer;
mod network;
mod slow_sync;
mod system;
mod tls;
