//! Runs conversions between JSON and protobuf: charges their memory to the client, and moves long
//! ones to the blocking pool.

use std::pin::Pin;
use std::sync::Arc;

use axum::body::Bytes;
use tenure_api::ApiError;
use tenure_service::admission::blocking_pool::BlockingPool;
use tenure_service::admission::memory_budget::Reservation;
use tonic::Status;

use crate::convert::to_status;

/// Maximum input size that is converted between JSON and protobuf in the async task itself, rather
/// than on the pool for blocking work.
const MAX_SHORT_BYTES: usize = 64 << 10;

/// A conversion between JSON and protobuf that is in progress.
pub(super) type Conversion = Pin<Box<dyn Future<Output = Result<Bytes, Status>> + Send>>;

/// The kind of message that is converted.
#[derive(Clone, Copy)]
pub(super) enum Direction {
    Request,
    Response,
}

/// Runs the conversions between JSON and protobuf for the messages of one request, or of one
/// response, and charges their memory to the client.
pub(super) struct Converter {
    pool: Arc<BlockingPool>,
    /// The memory reservation to which unconverted input and conversion results are charged.
    reserved: Arc<Reservation>,
}

impl Converter {
    pub(super) fn new(pool: &Arc<BlockingPool>, reserved: &Arc<Reservation>) -> Converter {
        Converter { pool: pool.clone(), reserved: reserved.clone() }
    }

    /// Charges newly arrived input to the client's memory budget.
    pub(super) fn count(&self, bytes: usize) -> Result<(), Status> {
        self.reserved.take(bytes).map_err(to_status)
    }

    /// Runs `work`, a conversion between JSON and protobuf. `bytes` is the size of its input, which
    /// the caller has charged to the client's memory budget with `count`. That charge is released,
    /// and the result is charged instead until it is dropped.
    pub(super) fn convert(
        &self,
        direction: Direction,
        bytes: usize,
        work: impl FnOnce() -> Result<Vec<u8>, Status> + Send + 'static,
    ) -> Conversion {
        let pool = self.pool.clone();
        let reserved = self.reserved.clone();
        Box::pin(async move {
            let result = if bytes <= MAX_SHORT_BYTES {
                work()
            } else {
                let permit = match direction {
                    Direction::Request => pool.long_read_permit(reserved.client().id()).await,
                    Direction::Response => pool.read_permit(reserved.client().id()).await,
                };
                let result = pool.run_read(permit, |_| work());
                result.await.map_err(|_| ApiError::Stopped)?
            };
            reserved.release(bytes);
            let result = result?;
            let length = result.len();
            reserved.hold(result, length).map_err(to_status)
        })
    }
}

#[cfg(test)]
mod tests {
    use tenure_service::admission::memory_budget::MemoryBudget;
    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn results_that_nobody_reads_are_counted_until_they_are_dropped() {
        let client = Arc::new(MemoryBudget::new(512 << 20)).client(None);
        let reserved = Reservation::begin(&client, []).expect("space for a request");
        let converter = Converter::new(&BlockingPool::start().expect("threads"), &reserved);
        let convert = async |arrived: usize| {
            converter.count(arrived).expect("space for what arrives");
            converter.convert(Direction::Response, arrived, || Ok(vec![0; 100 << 20])).await
        };
        let held = [
            convert(10).await.expect("there is space"),
            convert(1 << 20).await.expect("there is space"),
        ];
        let refused = convert(10).await.expect_err("all is taken");
        assert_eq!(refused.code(), Code::ResourceExhausted);
        drop(held);
        assert!(convert(10).await.is_ok());
    }
}
