//! The responses to transactions.

use crate::tables::keys::read::deferred_range::DeferredRange;
use crate::tables::keys::response::{DeleteRangeResponse, PutResponse, RangeResponse};
use crate::{HasValues, Value, ValueError};

/// The response to a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TxnResponse {
    /// The store's revision after the transaction, for the response header. In a nested transaction
    /// it is 0, as in etcd.
    pub revision: i64,
    /// Whether the comparisons held.
    pub succeeded: bool,
    /// The responses to the operations of the executed branch.
    pub responses: Vec<ResponseOp>,
}

/// The response to one operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResponseOp {
    /// The response to a read.
    Range(RangeResponse),
    /// A read that is not executed yet: see [`crate::Store::apply_lazily`].
    Deferred(DeferredRange),
    /// The response to a put.
    Put(PutResponse),
    /// The response to a delete.
    DeleteRange(DeleteRangeResponse),
    /// The response to a nested transaction.
    Txn(TxnResponse),
}

impl TxnResponse {
    /// Executes the reads that were deferred when the transaction was applied, and returns the
    /// complete response.
    ///
    /// # Errors
    ///
    /// Fails if a read sorts by value, and a value cannot be read.
    pub fn settled(mut self) -> Result<TxnResponse, ValueError> {
        self.responses =
            self.responses.into_iter().map(ResponseOp::settled).collect::<Result<_, _>>()?;
        Ok(self)
    }

    /// The approximate size of the response in memory, in bytes; `usize::MAX` if it has deferred
    /// reads.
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
