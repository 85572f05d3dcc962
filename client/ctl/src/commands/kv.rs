//! The commands `put`, `get`, `del` and `compact`.

use std::io::Read;
use std::time::Duration;

use prost::Message;
use tenure_api::pb::etcdserverpb::kv_client::KvClient;
use tenure_api::pb::etcdserverpb::{CompactionRequest, RangeResponse, RangeStreamResponse};
use tonic::{Status, Streaming};

use crate::connection::{self, Connection, Kind};
use crate::operations::{DelArguments, GetArguments, PutArguments};
use crate::options::Options;
use crate::output::KvPrinter;
use crate::{Failure, exit, print, quote, stderr};

/// The delay before `del a b` deletes a range, which lets the user cancel the command, as in
/// etcdctl.
const RANGE_DELETE_DELAY: Duration = Duration::from_secs(2);

/// Arguments of `compact`.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "tenure compact [OPTIONS] <REVISION>")]
pub struct CompactArguments {
    /// The oldest revision that can still be read afterwards
    #[arg(value_name = "REVISION")]
    revision: Vec<String>,
    /// Make etcd wait until it has removed the history from its database. Tenure always frees disk
    /// space in the background
    #[arg(long)]
    physical: bool,
}

/// Returns a client of the KV service with the message size limits from `options`.
pub(crate) fn client(options: &Options, connection: Connection) -> KvClient<Connection> {
    KvClient::new(connection)
        .max_encoding_message_size(options.send_limit_bytes())
        .max_decoding_message_size(options.receive_limit_bytes())
}

/// Fails if `request` exceeds the client's size limit. Without this check tonic would break the
/// connection, and the outcome of the request would be unclear.
pub(crate) fn check_size(options: &Options, request: &impl Message) -> Result<(), Failure> {
    let found = request.encoded_len();
    let limit = options.send_limit_bytes();
    if found <= limit {
        return Ok(());
    }
    let message = format!(
        "rpc error: code = ResourceExhausted desc = \
         trying to send message larger than max ({found} vs. {limit})\n\
         --max-request-bytes allows more here; the servers have a flag of the same name."
    );
    Err(Failure::new(exit::ERROR, message))
}

/// Runs `tenure put`.
pub(crate) async fn put(options: &Options, arguments: PutArguments) -> Result<(), Failure> {
    let printer = KvPrinter::new(options)?;
    let request = arguments.into_request(value_from_stdin)?;
    check_size(options, &request)?;
    let call = async |channel| client(options, channel).put(request.clone()).await;
    let response = connection::request(options, Kind::Write, call).await?;
    print(&printer.put(response.get_ref()))
}

/// Runs `tenure get`.
pub(crate) async fn get(options: &Options, arguments: GetArguments) -> Result<(), Failure> {
    let count_only = arguments.count_only;
    let values_only = arguments.print_value_only;
    let in_chunks = arguments.stream;
    let request = arguments.into_request()?;
    check_size(options, &request)?;
    let printer = KvPrinter::for_get(options, count_only, values_only)?;
    let call = async |channel| {
        let mut client = client(options, channel);
        if in_chunks {
            join_chunks(client.range_stream(request.clone()).await?.into_inner()).await
        } else {
            Ok(client.range(request.clone()).await?.into_inner())
        }
    };
    let response = connection::request(options, Kind::Read, call).await?;
    print(&printer.get(&response))
}

/// Joins the chunks of a streamed range into one response. The key-values are concatenated, and the
/// other fields come from the last chunk.
async fn join_chunks(mut chunks: Streaming<RangeStreamResponse>) -> Result<RangeResponse, Status> {
    let mut whole = RangeResponse::default();
    while let Some(chunk) = chunks.message().await? {
        let RangeResponse { header, kvs, more, count } = chunk.range_response.unwrap_or_default();
        whole.kvs.extend(kvs);
        whole = RangeResponse { header: header.or(whole.header), kvs: whole.kvs, more, count };
    }
    Ok(whole)
}

/// Runs `tenure del`.
pub(crate) async fn del(options: &Options, arguments: DelArguments) -> Result<(), Failure> {
    let printer = KvPrinter::new(options)?;
    let is_surprising = arguments.keys.len() > 1 && !arguments.range;
    let request = arguments.into_request()?;
    check_size(options, &request)?;
    if is_surprising {
        let first = quote::quote(&request.key);
        let end = quote::quote(&request.range_end);
        stderr::print_line(&format!(
            "Warning: Keys between {first} and {end} will be deleted. \
             Please interrupt the command within next 2 seconds to cancel. \
             You can provide `--range` flag to avoid the delay."
        ));
        tokio::time::sleep(RANGE_DELETE_DELAY).await;
    }
    let call = async |channel| client(options, channel).delete_range(request.clone()).await;
    let response = connection::request(options, Kind::Write, call).await?;
    print(&printer.del(response.get_ref()))
}

/// Runs `tenure compact`.
pub(crate) async fn compact(
    options: &Options,
    arguments: &CompactArguments,
) -> Result<(), Failure> {
    let [revision] = &arguments.revision[..] else {
        return Err(Failure::new(exit::BAD_ARGUMENTS, "compaction command needs 1 argument"));
    };
    let revision = revision.parse().map_err(|_| {
        Failure::new(exit::ERROR, format!("invalid revision {revision:?}: expected an integer"))
    })?;
    let request = CompactionRequest { revision, physical: arguments.physical };
    let call = async |channel| client(options, channel).compact(request).await;
    connection::request(options, Kind::Write, call).await?;
    print(format!("compacted revision {revision}\n").as_bytes())
}

fn value_from_stdin() -> Option<Vec<u8>> {
    let mut value = Vec::new();
    std::io::stdin().lock().read_to_end(&mut value).ok()?;
    (!value.is_empty()).then_some(value)
}

#[cfg(test)]
mod tests {
    use tenure_api::pb::etcdserverpb::PutRequest;

    use super::*;

    #[test]
    fn a_request_beyond_the_limit_is_not_sent() {
        let options = Options { max_request_bytes: 10, ..Options::from_defaults() };
        let request = |value: &'static str| PutRequest {
            key: "k".into(),
            value: value.into(),
            ..PutRequest::default()
        };
        assert!(check_size(&options, &request("12345")).is_ok());
        let failure = check_size(&options, &request("123456")).expect_err("eleven bytes");
        assert!(
            failure.to_string().contains("trying to send message larger than max (11 vs. 10)"),
            "{failure}"
        );
    }
}
