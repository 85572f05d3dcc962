//! A bucket in Amazon S3 or an S3-compatible store, configured like the AWS CLI.
//!
//! Only plain PUT, GET, DELETE and complete listings are used, because S3-compatible stores differ
//! in all other features.

mod client;
mod config;
mod connector;
mod credentials;
mod endpoint;
mod ini;
mod session;
mod source;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::{fmt, io};

use aws_credential_types::Credentials;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::HeaderMap;
use md5::{Digest, Md5};
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredential};
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore};
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStoreExt, RetryConfig, StaticCredentialProvider};
use tokio::sync::Mutex;

use self::config::{Config, Files, Variables, is_name};
use self::connector::{Connector, Failure, IsTruncated};
use self::endpoint::Endpoints;
use self::session::Session;
use super::{Activity, Bucket, Pending, check_size};
use crate::point::SettingError;

/// S3's default number of keys in one page of a listing.
const MAX_PAGE_KEYS: usize = 1000;
/// S3's maximum length of a key.
const MAX_KEY_BYTES: usize = 1024;
/// Maximum memory for one listing, which is enough for about four million objects. A faulty store
/// may never send the last page.
const MAX_LISTING_BYTES: usize = 1 << 30;
/// Estimated memory for an entry of a listing, apart from its text.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// The variables of `object_store` for settings that the AWS CLI has only as flags. A variable
/// comes after those that it depends on.
const STORE_VARIABLES: [&str; 5] = [
    "AWS_REQUEST_PAYER",
    "AWS_SSE_CUSTOMER_KEY_BASE64",
    "AWS_SERVER_SIDE_ENCRYPTION",
    "AWS_SSE_KMS_KEY_ID",
    "AWS_SSE_BUCKET_KEY_ENABLED",
];

pub(super) struct S3 {
    bucket: String,
    prefix: Path,
    /// Never reloaded: a file that is being rewritten must not send the backup to another store.
    endpoints: Endpoints,
    /// The options of `object_store` that are the same for all requests.
    template: AmazonS3Builder,
    session: Mutex<Session>,
}

impl fmt::Debug for S3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.bucket, self.prefix)
    }
}

impl S3 {
    /// Creates a client for `location`, which is `BUCKET` or `BUCKET/PREFIX`.
    pub(super) fn new(location: &str) -> Result<S3, SettingError> {
        S3::with_variables(location, &Variables::of_process())
    }

    fn with_variables(location: &str, variables: &Variables) -> Result<S3, SettingError> {
        let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
        if bucket.starts_with("arn:") {
            return Err(SettingError::new("give the alias of an access point, not its ARN"));
        }
        if bucket.ends_with("--x-s3") {
            return Err(SettingError::new("use a general purpose bucket, not a directory bucket"));
        }
        if !is_name(bucket) || location.len() > MAX_KEY_BYTES {
            return Err(SettingError::new(
                "the URL must be s3://BUCKET/PREFIX. The endpoint and the credentials are in \
                 the variables AWS_…",
            ));
        }
        let prefix = Path::parse(prefix).map_err(|error| SettingError::new(error.to_string()))?;
        let config = Config::new(variables.clone(), Files::read(variables)?)?;
        let endpoints = Endpoints::new(&config)?;
        endpoints.bucket_url(bucket, &endpoints.region)?;
        let session = Session::new(config, endpoints.region.clone())?;
        let mut template = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_http_connector(Connector::new(session.client(), Activity::default()))
            // With this option, the endpoint is taken as the whole URL of the bucket.
            .with_virtual_hosted_style_request(true)
            // Garage fails a bulk delete if a key is missing.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: 2, ..RetryConfig::default() });
        for setting in STORE_VARIABLES.iter().filter_map(|name| variables.get(name)) {
            let invalid = |error| setting.error(format!("is invalid: {error}"));
            let key = setting.origin.to_ascii_lowercase().parse().map_err(invalid)?;
            template = template.with_config(key, setting.clone().word()?);
            template.clone().build().map_err(invalid)?;
        }
        check_encryption(variables)?;
        Ok(S3 { bucket: bucket.to_owned(), prefix, endpoints, template, session: session.into() })
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    /// Runs `request` with the current credentials and with `headers`. Repeats it once if the store
    /// responds that the bucket is in another region. The inner result is that of `request`.
    async fn send<T, F: Future<Output = object_store::Result<T>>>(
        &self,
        activity: &Activity,
        headers: HeaderMap,
        request: impl Fn(AmazonS3) -> F,
    ) -> io::Result<object_store::Result<T>> {
        let mut is_repeated = false;
        loop {
            let mut session = self.session.lock().await;
            let credentials = session.refresh(&self.endpoints).await?;
            let connector = Connector::new(session.client(), activity.clone());
            let region = session.region.clone();
            drop(session);
            activity.record();

            let result = request(self.store(&credentials, &region, &headers, &connector)?).await;
            let bucket_region = match connector.failure() {
                None => return Ok(result),
                Some(Failure::TooLarge) => return Err(io::ErrorKind::FileTooLarge.into()),
                Some(Failure::Refused { bucket_region }) => bucket_region.as_ref(),
            };
            let is_worth_trying = |other: &&String| {
                !is_repeated
                    && **other != region
                    && self.endpoints.bucket_url(&self.bucket, other).is_ok()
            };
            let mut session = self.session.lock().await;
            let Some(other) = bucket_region.filter(is_worth_trying) else {
                session.cache.on_refused();
                return Ok(result);
            };
            tracing::info!(region = other, "using the region that the store gives for the bucket");
            session.region.clone_from(other);
            is_repeated = true;
        }
    }

    /// Creates the `object_store` client for one request. It is only a few strings: the connections
    /// are in the session.
    fn store(
        &self,
        credentials: &Credentials,
        region: &str,
        headers: &HeaderMap,
        connector: &Connector,
    ) -> io::Result<AmazonS3> {
        let credentials = AwsCredential {
            key_id: credentials.access_key_id().to_owned(),
            secret_key: credentials.secret_access_key().to_owned(),
            token: credentials.session_token().filter(|it| !it.is_empty()).map(str::to_owned),
        };
        let url = self.endpoints.bucket_url(&self.bucket, region).map_err(io::Error::other)?;
        let builder = self
            .template
            .clone()
            .with_endpoint(url)
            .with_region(region)
            .with_credentials(Arc::new(StaticCredentialProvider::new(credentials)))
            .with_client_options(ClientOptions::new().with_default_headers(headers.clone()))
            .with_http_connector(connector.clone());
        Ok(builder.build()?)
    }

    /// Lists the paths and sizes of the objects below a path, in about `max_bytes` of memory.
    ///
    /// `object_store` 0.14.2 fails a whole page if one key is valid in S3 but is not a valid
    /// [`Path`], such as a key with two consecutive slashes. Another program's object must not
    /// prevent a restore, so the page size is halved until the page has only that key, which is
    /// then skipped.
    async fn list_all(
        &self,
        directory: &Path,
        max_bytes: usize,
        activity: &Activity,
    ) -> io::Result<Vec<(Path, u64)>> {
        let prefix = (!directory.is_root()).then(|| format!("{directory}/"));
        let prefix = prefix.as_deref();
        let mut options = PaginatedListOptions::default();
        let mut objects = Vec::new();
        let mut tokens = BTreeSet::new();
        let mut bytes = 0;
        let cost = |text: &str| text.len() + ENTRY_OVERHEAD_BYTES;
        while bytes <= max_bytes {
            let max_keys = options.max_keys.unwrap_or(MAX_PAGE_KEYS);
            let list = |store: AmazonS3| {
                let options = options.clone();
                async move { store.list_paginated(prefix, options).await }
            };
            match self.send(activity, HeaderMap::new(), list).await? {
                Ok(page) => {
                    let is_last = is_last_page(&page, max_keys);
                    for object in page.result.objects {
                        bytes += cost(object.location.as_ref());
                        objects.push((object.location, object.size));
                    }
                    if is_last {
                        return Ok(objects);
                    }
                    options.page_token = page.page_token.filter(|token| !token.is_empty());
                    if let Some(token) = &options.page_token {
                        bytes += cost(token);
                        if !tokens.insert(token.clone()) {
                            return Err(io::Error::other(
                                "the store has repeated a continuation token",
                            ));
                        }
                    } else {
                        options.offset = Some(next_offset(&objects, options.offset.as_deref())?);
                    }
                    options.max_keys = (2 * max_keys < MAX_PAGE_KEYS).then_some(2 * max_keys);
                }
                Err(error) => match invalid_key(&error) {
                    Some(_) if max_keys > 1 => options.max_keys = Some(max_keys / 2),
                    // The comparison ends the loop if a store ignores the offset.
                    Some(key) if options.offset.as_deref() < Some(key) => {
                        bytes += cost(key);
                        options.offset = Some(key.to_owned());
                        options.page_token = None;
                        tokens.clear();
                    }
                    _ => return Err(error.into()),
                },
            }
        }
        Err(io::Error::other(format!(
            "the listing has not ended after {} objects; give the backup a prefix of its own",
            objects.len()
        )))
    }
}

/// Whether a page that could have had `max_keys` objects ends its listing. The continuation token
/// alone does not tell: some stores send an empty one on the last page, and some send none at all.
fn is_last_page(page: &PaginatedListResult, max_keys: usize) -> bool {
    if let Some(IsTruncated(is_truncated)) = page.result.extensions.get() {
        return !is_truncated;
    }
    page.page_token.as_deref().is_none_or(str::is_empty) && page.result.objects.len() < max_keys
}

/// Returns the key after which a listing continues if its page has no continuation token. Fails
/// unless the store lists in the order of keys, and has got beyond the previous `offset`.
fn next_offset(objects: &[(Path, u64)], offset: Option<&str>) -> io::Result<String> {
    let keys = || objects.iter().map(|(path, _)| -> &str { path.as_ref() });
    match keys().next_back() {
        Some(last) if offset < Some(last) && keys().is_sorted() => Ok(last.to_owned()),
        _ => Err(io::Error::other(format!(
            "the listing may be incomplete: after {} objects, the store sends no continuation \
             token, and does not continue after the last key. It must support ListObjectsV2",
            objects.len()
        ))),
    }
}

/// Refuses a setting that the mode of server-side encryption does not use. `object_store` would
/// ignore it, and the objects could be read without the operator's key.
fn check_encryption(variables: &Variables) -> Result<(), SettingError> {
    let mode = variables.get("AWS_SERVER_SIDE_ENCRYPTION").map(|it| it.value).unwrap_or_default();
    for (name, needed) in
        [("AWS_SSE_CUSTOMER_KEY_BASE64", "sse-c"), ("AWS_SSE_KMS_KEY_ID", "aws:kms")]
    {
        if let Some(key) = variables.get(name)
            && !mode.starts_with(needed)
        {
            return Err(key.error(format!("needs AWS_SERVER_SIDE_ENCRYPTION={needed}")));
        }
    }
    Ok(())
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

impl Bucket for S3 {
    fn put<'a>(&'a self, name: &'a str, object: Bytes, activity: &'a Activity) -> Pending<'a, ()> {
        Box::pin(async move {
            // A bucket with object lock requires a checksum. This is the one that S3 has always
            // had, so older stores know it too.
            let checksum = BASE64_STANDARD.encode(Md5::digest(&object));
            let mut headers = HeaderMap::new();
            headers.insert("content-md5", checksum.parse().expect("base64 is printable"));
            let put = |store: AmazonS3| {
                let payload = object.clone().into();
                async move { store.put(&self.path(name), payload).await }
            };
            self.send(activity, headers, put).await??;
            Ok(())
        })
    }

    fn get<'a>(&'a self, name: &'a str, activity: &'a Activity) -> Pending<'a, Bytes> {
        Box::pin(async move {
            let get = |store: AmazonS3| async move { store.get(&self.path(name)).await };
            let response = self.send(activity, HeaderMap::new(), get).await??;
            check_size(response.range.end)?;
            Ok(response.bytes().await?)
        })
    }

    fn list<'a>(
        &'a self,
        directory: Option<&'a str>,
        activity: &'a Activity,
    ) -> Pending<'a, Vec<(String, u64)>> {
        Box::pin(async move {
            let directory = self.path(directory.unwrap_or(""));
            let listed = self.list_all(&directory, MAX_LISTING_BYTES, activity).await?;
            let with_name = |(path, size): (Path, u64)| {
                let name: Path = path.prefix_match(&self.prefix)?.collect();
                Some((name.to_string(), size))
            };
            Ok(listed.into_iter().filter_map(with_name).collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let delete = |store: AmazonS3| async move { store.delete(&self.path(name)).await };
            match self.send(&Activity::default(), HeaderMap::new(), delete).await? {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(error.into()),
            }
        })
    }
}

#[cfg(test)]
mod tests;
