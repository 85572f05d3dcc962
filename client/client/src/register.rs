//! Test-and-set: a value that changes only if it still equals the expected value.

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::PutRequest;
use tenure_api::pb::etcdserverpb::request_op::Request as Operation;

use crate::session::{created_at, has_value};
use crate::{Client, ClientError, Session};

/// A shared value with an atomic test-and-set.
#[derive(Clone, Debug)]
pub struct Register {
    key: Bytes,
}

impl Register {
    /// Creates a handle to the register that is stored under `key`.
    pub fn new(key: impl Into<Bytes>) -> Register {
        Register { key: key.into() }
    }

    /// Reads the value of the register. Returns `None` if the register has no value.
    ///
    /// # Errors
    ///
    /// [`ClientError::NoResponse`] if no member responds in time, and [`ClientError::Refused`] if
    /// the cluster rejects the request.
    pub async fn get(&self, client: &Client) -> Result<Option<Bytes>, ClientError> {
        Ok(client.get(self.key.clone()).await?.map(|pair| pair.value))
    }

    /// Sets the register to `new` if its value is `expected`, and returns whether it was set. An
    /// `expected` of `None` matches a register without a value.
    ///
    /// # Errors
    ///
    /// The same as for [`Session::txn`].
    pub async fn test_and_set(
        &self,
        session: &Session,
        expected: Option<&[u8]>,
        new: impl Into<Bytes>,
    ) -> Result<bool, ClientError> {
        let test = match expected {
            Some(value) => has_value(self.key.clone(), Bytes::copy_from_slice(value)),
            None => created_at(self.key.clone(), 0),
        };
        let put = PutRequest { key: self.key.clone(), value: new.into(), ..PutRequest::default() };
        Ok(session.txn(vec![test], vec![Operation::RequestPut(put)], Vec::new()).await?.succeeded)
    }
}
