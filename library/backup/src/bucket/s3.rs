//! A bucket in Amazon S3 or an S3-compatible store. The endpoint, the region and the credentials
//! come from the `AWS_…` environment variables, or from the role of the machine or pod.
//!
//! Only plain PUT, GET, DELETE and complete listings are used, because S3-compatible stores differ
//! in all other features.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{HOST, HeaderValue};
use http_body_util::{BodyExt, Limited};
use hyper_util::rt::TokioIo;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ClientOptions, ObjectMeta, ObjectStoreExt, RetryConfig};
use tenure_net::tls::{self, Tls, TlsProtocol, TlsSettings};
use tenure_net::{Url, socket};
use tokio::time::timeout;

use super::{Activity, Bucket, MAX_OBJECT_BYTES, Pending};
use crate::point::SettingError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum wait for the next page of a listing.
const PAGE_TIMEOUT: Duration = Duration::from_mins(1);
/// S3's default number of keys in one page of a listing.
const MAX_PAGE_KEYS: usize = 1000;

#[derive(Debug)]
pub(super) struct S3 {
    store: AmazonS3,
    prefix: Path,
}

impl S3 {
    /// Creates a client for `location`, which is `BUCKET` or `BUCKET/PREFIX`.
    pub(super) fn new(location: &str) -> Result<S3, SettingError> {
        let invalid = |error: &dyn std::fmt::Display| SettingError::new(error.to_string());
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        if bucket.is_empty()
            || !bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        {
            return Err(SettingError::new(
                "the URL must be s3://BUCKET/PREFIX. The endpoint and the credentials are in \
                 the variables AWS_…",
            ));
        }
        for (name, value) in std::env::vars_os() {
            check_variable(&name.to_string_lossy(), &value.to_string_lossy())?;
        }
        let mut settings = TlsSettings::default();
        settings.trusted_ca_file =
            std::env::var_os("AWS_CA_BUNDLE").filter(|it| !it.is_empty()).map(Into::into);
        let tls = Tls::for_urls(&settings, &TlsProtocol::lenient(), &[])
            .map_err(|error| SettingError::new(format!("AWS_CA_BUNDLE: {error}")))?;
        let store = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_http_connector(Http(tls))
            // Garage fails a bulk delete if a key is missing.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: 2, ..RetryConfig::default() })
            .build();
        Ok(S3 {
            store: store.map_err(|error| invalid(&error))?,
            prefix: Path::parse(prefix).map_err(|error| invalid(&error))?,
        })
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }
}

/// Lists the objects below a path.
///
/// `object_store` 0.14.2 fails a whole page if one key is valid in S3 but is not a valid [`Path`],
/// such as a key with two consecutive slashes. Another program's object must not prevent a restore,
/// so the page size is halved until the page has only that key, which is then skipped.
async fn list_all(
    store: &impl PaginatedListStore,
    directory: &Path,
) -> io::Result<Vec<ObjectMeta>> {
    let prefix = (!directory.is_root()).then(|| format!("{directory}/"));
    let mut options = PaginatedListOptions::default();
    let mut objects = Vec::new();
    loop {
        let max_keys = options.max_keys.unwrap_or(MAX_PAGE_KEYS);
        let page =
            timeout(PAGE_TIMEOUT, store.list_paginated(prefix.as_deref(), options.clone())).await;
        match page.map_err(|_| no_response())? {
            Ok(page) => {
                objects.extend(page.result.objects);
                if page.page_token.is_none() {
                    return Ok(objects);
                }
                options.page_token = page.page_token;
                options.max_keys = (2 * max_keys < MAX_PAGE_KEYS).then_some(2 * max_keys);
            }
            Err(error) => match invalid_key(&error) {
                Some(_) if max_keys > 1 => options.max_keys = Some(max_keys / 2),
                // The comparison ends the loop if a store ignores the offset.
                Some(key) if options.offset.as_deref() < Some(key) => {
                    options.offset = Some(key.to_owned());
                    options.page_token = None;
                }
                _ => return Err(error.into()),
            },
        }
    }
}

fn no_response() -> io::Error {
    let why = format!(
        "the store has not responded within {PAGE_TIMEOUT:?}; check it, and AWS_ENDPOINT_URL"
    );
    io::Error::new(io::ErrorKind::TimedOut, why)
}

/// Returns the key that made a listing fail, if the error is about an invalid key.
fn invalid_key(error: &object_store::Error) -> Option<&str> {
    use object_store::path::Error::{BadSegment, EmptySegment};
    match error {
        object_store::Error::InvalidPath {
            source: EmptySegment { path } | BadSegment { path, .. },
        } => Some(path),
        _ => None,
    }
}

/// Validates an `AWS_…` environment variable. The error names the variable but omits its value,
/// which may be a secret.
fn check_variable(name: &str, value: &str) -> Result<(), SettingError> {
    use AmazonS3ConfigKey as Key;
    if !name.starts_with("AWS_") {
        return Ok(());
    }
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let (is_valid, expected) = match name.to_ascii_lowercase().parse() {
        Ok(
            Key::Endpoint
            | Key::S3Endpoint
            | Key::StsEndpoint
            | Key::MetadataEndpoint
            | Key::ContainerCredentialsFullUri,
        ) => (is_http_url(value), "a URL such as https://HOST or http://HOST:PORT"),
        Ok(Key::Region | Key::DefaultRegion) => {
            (value.bytes().all(is_name_byte), "a name such as eu-central-1")
        }
        Ok(Key::AccessKeyId | Key::Token | Key::ContainerCredentialsRelativeUri) => {
            (value.bytes().all(|byte| byte.is_ascii_graphic()), "one word of printable ASCII")
        }
        Ok(Key::SecretAccessKey) => {
            (!value.contains(char::is_control), "one line of printable text")
        }
        _ => return Ok(()),
    };
    if is_valid { Ok(()) } else { Err(SettingError::new(format!("{name} must be {expected}"))) }
}

/// Whether `text` is a valid `http` or `https` URL for both the `http` crate and the `url` crate.
/// The S3 client parses URLs with both.
fn is_http_url(text: &str) -> bool {
    let is_http = |uri: http::Uri| matches!(uri.scheme_str(), Some("http" | "https"));
    text.parse().is_ok_and(is_http) && url::Url::parse(text).is_ok()
}

impl Bucket for S3 {
    fn put<'a>(&'a self, name: &'a str, object: Bytes, _: &'a Activity) -> Pending<'a, ()> {
        Box::pin(
            async move { Ok(self.store.put(&self.path(name), object.into()).await.map(drop)?) },
        )
    }

    fn get<'a>(&'a self, name: &'a str, _: &'a Activity) -> Pending<'a, Bytes> {
        Box::pin(async move {
            let response = self.store.get(&self.path(name)).await?;
            super::check_size(response.range.end)?;
            Ok(response.bytes().await?)
        })
    }

    fn list<'a>(
        &'a self,
        directory: Option<&'a str>,
        _: &'a Activity,
    ) -> Pending<'a, Vec<(String, u64)>> {
        Box::pin(async move {
            let listed = list_all(&self.store, &self.path(directory.unwrap_or(""))).await?;
            let with_name = |object: &ObjectMeta| {
                let name: Path = object.location.prefix_match(&self.prefix)?.collect();
                Some((name.to_string(), object.size))
            };
            Ok(listed.iter().filter_map(with_name).collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            match self.store.delete(&self.path(name)).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(error.into()),
            }
        })
    }
}

/// An HTTP/1.1 client that opens a new connection for each request. It needs no connection pool,
/// since the backup usually sends a request only every few seconds.
#[derive(Clone)]
struct Http(Arc<Tls>);

impl std::fmt::Debug for Http {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Http")
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Http {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri().clone();
        let connect = async {
            let (scheme, host) =
                uri.scheme_str().zip(uri.host()).ok_or(io::Error::other("invalid endpoint URL"))?;
            let port = uri.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
            let url: Url = format!("{scheme}://{host}:{port}").parse().map_err(io::Error::other)?;
            tls::connect(&url, socket::connect(&url).await?, &self.0).await
        };
        let stream =
            timeout(CONNECT_TIMEOUT, connect).await.unwrap_or_else(|late| Err(late.into()));
        let stream = stream.map_err(|error| HttpError::new(HttpErrorKind::Connect, error))?;
        if let Some(host) =
            uri.authority().and_then(|authority| HeaderValue::from_str(authority.as_str()).ok())
        {
            request.headers_mut().entry(HOST).or_insert(host);
        }
        *request.uri_mut() = uri.path_and_query().cloned().map(Into::into).unwrap_or_default();
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(interrupted)?;
        // The connection is driven here, so that it ends when the request is dropped.
        let exchange = async move {
            let (head, body) =
                sender.send_request(request).await.map_err(interrupted)?.into_parts();
            let body = Limited::new(body, MAX_OBJECT_BYTES as usize).collect().await;
            let body = body.map_err(|error| {
                HttpError::new(HttpErrorKind::Interrupted, io::Error::other(error))
            })?;
            Ok(HttpResponse::from_parts(head, HttpResponseBody::from(body.to_bytes())))
        };
        tokio::select! {
            biased;
            response = exchange => response,
            Err(error) = connection => Err(interrupted(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_variable_is_refused_by_its_name() {
        for (name, valid, malformed) in [
            ("AWS_ENDPOINT_URL", "http://[::1]:9000/store", "ftp://store.example"),
            ("AWS_REGION", "eu-central-1", "eu+central"),
            ("AWS_ACCESS_KEY_ID", "tenant:backup", "two words"),
        ] {
            assert_eq!(check_variable(name, valid), Ok(()));
            let error = check_variable(name, malformed).expect_err(malformed).to_string();
            assert!(error.starts_with(name) && !error.contains(malformed), "{error}");
        }
        assert_eq!(check_variable("REGION", "not ours"), Ok(()));
    }
}
