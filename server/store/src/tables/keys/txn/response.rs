//! The responses to transactions.

use crate::tables::keys::read::deferred_range::DeferredRange;
use crate::tables::keys::response::{DeleteRangeResponse, PutResponse, RangeResponse};
use crate::{HasValues, Value, ValueError};

/// The response to a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TxnResponse {
    /// The store's revision after it; goes into the header. In a nested transaction it is 0, as in
    /// etcd.
    pub revision: i64,
    /// Whether the comparisons held.
    pub succeeded: bool,
    /// The responses to the operations of the executed branch.
    pub responses: Vec<ResponseOp>,
}

/// The response to one operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResponseOp {
    /// To a read.
    Range(RangeResponse),
    /// To a deferred read: see [`crate::Store::apply_lazily`].
    Deferred(DeferredRange),
    /// To a put.
    Put(PutResponse),
    /// To a delete.
    DeleteRange(DeleteRangeResponse),
    /// To a nested transaction.
    Txn(TxnResponse),
}

impl TxnResponse {
    /// The response with all deferred reads done.
    pub fn settled(mut self) -> Result<TxnResponse, ValueError> {
        self.responses =
            self.responses.into_iter().map(ResponseOp::settled).collect::<Result<_, _>>()?;
        Ok(self)
    }

    /// Its approximate size in memory; the maximum, if there are deferred reads.
    pub fn size_bytes(&self) -> usize {
        self.responses.iter().map(ResponseOp::size_bytes).fold(0, usize::saturating_add)
    }
}

impl HasValues for TxnResponse {
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value)) {
        for response in &mut self.responses {
            match response {
                ResponseOp::Range(response) => response.for_each_value(visit),
                ResponseOp::Deferred(_) => {}
                ResponseOp::Put(response) => response.for_each_value(visit),
                ResponseOp::DeleteRange(response) => response.for_each_value(visit),
                ResponseOp::Txn(response) => response.for_each_value(visit),
            }
        }
    }
}

impl ResponseOp {
    fn settled(self) -> Result<ResponseOp, ValueError> {
        Ok(match self {
            ResponseOp::Deferred(deferred) => ResponseOp::Range(deferred.select()?.into_response()),
            ResponseOp::Txn(response) => ResponseOp::Txn(response.settled()?),
            ResponseOp::Range(_) | ResponseOp::Put(_) | ResponseOp::DeleteRange(_) => self,
        })
    }

    fn size_bytes(&self) -> usize {
        match self {
            ResponseOp::Range(response) => response.size_bytes(),
            ResponseOp::Deferred(_) => usize::MAX,
            ResponseOp::Put(response) => response.size_bytes(),
            ResponseOp::DeleteRange(response) => response.size_bytes(),
            ResponseOp::Txn(response) => response.size_bytes(),
        }
    }
}
