//! Reads a server's memory usage from its metrics.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::dial::Connector;
use crate::options::Options;
use crate::{Failure, exit, print};

const NAME: &str = "process_resident_memory_bytes";
/// The maximum size of a `/metrics` response, far above the usual few hundred lines.
const MAX_RESPONSE_BYTES: u64 = 16 << 20;

/// Returns the resident memory of the server at the first endpoint, in bytes. `when` ("before" or
/// "after" the puts) is used only in the error message.
pub(super) async fn resident_bytes(options: &Options, when: &str) -> Result<f64, Failure> {
    let endpoint = options.endpoints()?.first().map_or("", String::as_str);
    let fetched = tokio::time::timeout(options.command_timeout, fetch(options, endpoint)).await;
    let found = match fetched {
        Err(_) => Err("no response in time".to_owned()),
        Ok(Err(error)) => Err(error.to_string()),
        Ok(Ok(response)) => value(&response).ok_or_else(|| format!("could not find: {NAME}")),
    };
    match found {
        Ok(bytes) => Ok(bytes),
        Err(why) => {
            print(
                format!("{why}\nFAIL: Could not read {NAME} {when} the put operations.\n")
                    .as_bytes(),
            )?;
            Err(Failure::silent(exit::ERROR))
        }
    }
}

async fn fetch(options: &Options, endpoint: &str) -> io::Result<String> {
    let connector = Connector::new(options, endpoint, b"http/1.1").map_err(io::Error::other)?;
    let host = connector.authority().to_owned();
    get(connector.connect().await?, &host).await
}

/// Requests `/metrics`, and returns the raw response. Uses HTTP/1.0, which has no chunked encoding.
async fn get(mut stream: impl AsyncRead + AsyncWrite + Unpin, host: &str) -> io::Result<String> {
    stream.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes()).await?;
    let mut response = Vec::new();
    stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

fn value(response: &str) -> Option<f64> {
    response.lines().find_map(|line| line.strip_prefix(NAME)?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_is_found_among_other_metrics() {
        let response = format!(
            "HTTP/1.0 200 OK\r\n\r\n# TYPE {NAME} gauge\n{NAME}_total 3\n{NAME} 2.5e+07\nother 1\n"
        );
        assert_eq!(value(&response), Some(2.5e7));
        assert_eq!(value("HTTP/1.0 404 Not Found\r\n\r\n"), None);
    }
}
