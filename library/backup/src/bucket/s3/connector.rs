//! The adapter between `object_store` and the HTTP client.

use std::io;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use http::Response;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};

use super::client::Client;
use super::config::is_region;
use crate::bucket::Activity;

/// A cause of a failed request that the errors of `object_store` do not reveal.
#[derive(Debug)]
pub(super) enum Failure {
    /// The store has refused the request, possibly because of its credentials or its region.
    Refused {
        bucket_region: Option<String>,
    },
    TooLarge,
}

/// The value of `IsTruncated` in a page of a listing, which `object_store` does not parse. It is an
/// extension of the response, if the page has the element.
#[derive(Clone, Copy, Debug)]
pub(super) struct IsTruncated(pub(super) bool);

/// The transport of one request to the bucket, and of its retries.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    client: Client,
    activity: Activity,
    failure: Arc<OnceLock<Failure>>,
}

impl Connector {
    pub(super) fn new(client: Client, activity: Activity) -> Connector {
        Connector { client, activity, failure: Arc::default() }
    }

    pub(super) fn failure(&self) -> Option<&Failure> {
        self.failure.get()
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let is_listing = head.uri.query().is_some_and(|query| query.contains("list-type="));
        let request = http::Request::from_parts(head, body.collect().await?.to_bytes());
        match self.client.send(request, &self.activity).await {
            Ok(mut response) => {
                if matches!(response.status().as_u16(), 301 | 302 | 307 | 400 | 401 | 403) {
                    let bucket_region = bucket_region(&response).map(str::to_owned);
                    self.failure.get_or_init(|| Failure::Refused { bucket_region });
                }
                if !response.status().is_success() {
                    *response.body_mut() = summary(response.body()).into();
                } else if is_listing {
                    note_truncation(&mut response)?;
                }
                Ok(response.map(Into::into))
            }
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
                self.failure.get_or_init(|| Failure::TooLarge);
                Err(HttpError::new(HttpErrorKind::Decode, error))
            }
            // This kind is always retried. All requests of the backup are idempotent.
            Err(error) => Err(HttpError::new(HttpErrorKind::Request, error)),
        }
    }
}

/// Adds [`IsTruncated`] to a page of a listing. Fails if the response is another document, such as
/// a proxy's login page, which `object_store` would take for an empty listing.
fn note_truncation(response: &mut Response<Bytes>) -> Result<(), HttpError> {
    let body = String::from_utf8_lossy(response.body());
    if let Some(text) = element(&body, "IsTruncated") {
        let is_last = text.trim().eq_ignore_ascii_case("false");
        response.extensions_mut().insert(IsTruncated(!is_last));
    } else if !body.contains("<ListBucketResult") {
        let error = io::Error::other("the response is not a listing of a bucket");
        return Err(HttpError::new(HttpErrorKind::Decode, error));
    }
    Ok(())
}

/// Returns the region that an error response gives for the bucket.
fn bucket_region(response: &Response<Bytes>) -> Option<&str> {
    let region = match response.headers().get("x-amz-bucket-region") {
        Some(header) => header.to_str().ok()?,
        None => element(str::from_utf8(response.body()).ok()?, "Region")?,
    };
    is_region(region).then_some(region)
}

/// Returns the code and the message of an error response. The rest must stay out of the log,
/// because S3 repeats the signed request and the session token there.
fn summary(body: &[u8]) -> String {
    let body = String::from_utf8_lossy(body);
    let parts = ["Code", "Message"].into_iter().filter_map(|name| element(&body, name));
    parts.collect::<Vec<_>>().join(": ")
}

/// Returns the text of the first XML element with this name.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}
