//! Linearizable reads with ReadIndex (thesis §6.4).

pub(crate) mod leader_reads;
pub(crate) mod read_index;
