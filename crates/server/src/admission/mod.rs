//! Admission control and backpressure: limits on connections, memory, writes in flight and long reads.

pub(crate) mod blocking_pool;
pub(crate) mod fair_queue;
pub(crate) mod fd_budget;
pub(crate) mod load_shedding;
pub(crate) mod memory_budget;
pub(crate) mod response_stream;
pub(crate) mod write_admission;
