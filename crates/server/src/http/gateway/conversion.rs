//! What a conversion needs: counted memory, and for a long one a thread for heavy work.

use std::pin::Pin;
use std::sync::Arc;

use axum::body::Bytes;
use tenure_api::ApiError;
use tonic::Status;

use crate::admission::blocking_pool::Heavy;
use crate::admission::memory_budget::Taken;

/// Up to this length a conversion is done at once.
const MAX_SHORT_BYTES: usize = 64 << 10;

/// A conversion under way.
pub(super) type Conversion = Pin<Box<dyn Future<Output = Result<Bytes, Status>> + Send>>;

/// Converts the messages of one request, or of one answer.
pub(super) struct Converter {
    heavy: Arc<Heavy>,
    /// For what has arrived and was not converted yet, and for the results.
    taken: Arc<Taken>,
}

impl Converter {
    pub(super) fn new(heavy: &Arc<Heavy>, taken: &Arc<Taken>) -> Converter {
        Converter { heavy: heavy.clone(), taken: taken.clone() }
    }

    /// Counts bytes that have arrived.
    pub(super) fn count(&self, bytes: usize) -> Result<(), ApiError> {
        self.taken.take(bytes)
    }

    /// Converts something of which `bytes` have arrived. The result is counted until it is dropped.
    pub(super) fn convert(
        &self,
        bytes: usize,
        work: impl FnOnce() -> Result<Vec<u8>, Status> + Send + 'static,
    ) -> Conversion {
        let (heavy, taken) = (self.heavy.clone(), self.taken.clone());
        Box::pin(async move {
            let result = if bytes <= MAX_SHORT_BYTES {
                work()
            } else {
                let turn = heavy.turn_to_read().await?;
                let result = heavy.run(move || {
                    let _turn = turn;
                    work()
                });
                result.await.map_err(|_| ApiError::Stopped)?
            };
            taken.give_back(bytes);
            let result = result?;
            let length = result.len();
            Ok(taken.hold(result, length)?)
        })
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderMap;
    use tonic::Code;

    use super::*;
    use crate::admission::memory_budget::Clients;
    use crate::admission::memory_budget::tests::client;

    #[tokio::test]
    async fn results_that_nobody_reads_are_counted_until_they_are_dropped() {
        let client = client(&Arc::new(Clients::default()), 1);
        let taken = Taken::begin(&client, &HeaderMap::new()).expect("room for a request");
        let converter = Converter::new(&Heavy::start().expect("threads"), &taken);
        let convert = async |arrived: usize| {
            converter.count(arrived).expect("room for what arrives");
            converter.convert(arrived, || Ok(vec![0; 100 << 20])).await
        };
        let held =
            [convert(10).await.expect("there is room"), convert(1 << 20).await.expect("there is room")];
        let refused = convert(10).await.expect_err("all is taken");
        assert_eq!(refused.code(), Code::ResourceExhausted);
        drop(held);
        assert!(convert(10).await.is_ok());
    }
}
