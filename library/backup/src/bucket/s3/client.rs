//! The HTTP client, with the proxies and the CAs that the AWS CLI would use. The requests of both
//! `object_store` and `aws-config` go through it.

use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpClient, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use bytes::Bytes;
use http::{Method, Request, Response};
use http_body::{Body, Frame, SizeHint};
use reqwest::redirect::Policy;
use reqwest::{NoProxy, Proxy};
use tenure_tls::Verifier;

use super::config::{Config, Setting, Variables, parse_url, read_file, with_causes};
use crate::bucket::{Activity, MAX_OBJECT_BYTES, within};
use crate::point::SettingError;

/// The timeout of the name lookup, the connection and the TLS handshake together. A silent name
/// server takes 5 s for each search domain, and the addresses of one family share the timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(50);
const MAX_IDLE_CONNECTIONS: usize = 8;
/// The amount of an upload that counts as progress. hyper queues 16 of these chunks.
const CHUNK_BYTES: usize = 8 << 10;
/// The length to which an error response is cut.
const MAX_ERROR_BYTES: usize = 8 << 10;
/// The maximum size of a message with credentials.
pub(super) const MAX_MESSAGE_BYTES: u64 = 1 << 20;

/// The file with the trusted CAs, at one moment.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct CaBundle {
    setting: Setting,
    path: PathBuf,
    /// Compared to notice a change of the file.
    contents: Option<String>,
}

impl CaBundle {
    pub(super) fn read(config: &Config) -> Option<CaBundle> {
        let setting = config
            .get("AWS_CA_BUNDLE", "ca_bundle")
            .or_else(|| config.variables.get("REQUESTS_CA_BUNDLE"))?;
        let path = config.variables.expand(&setting.value);
        Some(CaBundle { setting, contents: read_file(&path).ok(), path })
    }
}

/// An HTTP/1.1 client with a connection pool. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Client {
    proxied: reqwest::Client,
    direct: reqwest::Client,
    /// The entries of `no_proxy`. reqwest matches all but the forms `HOST:PORT` and `[IPV6]`.
    no_proxy: Arc<str>,
}

impl Client {
    pub(super) fn new(
        variables: &Variables,
        bundle: Option<&CaBundle>,
    ) -> Result<Client, SettingError> {
        let tls = tls_config(bundle)?;
        let builder = || {
            let builder = reqwest::Client::builder()
                .user_agent(concat!("tenure/", env!("CARGO_PKG_VERSION")))
                .tls_backend_preconfigured(tls.clone())
                .connect_timeout(CONNECT_TIMEOUT)
                .pool_max_idle_per_host(MAX_IDLE_CONNECTIONS)
                // A signature is valid for only one URL.
                .redirect(Policy::none())
                .no_proxy();
            // A proxy in front of a slow link keeps its window closed for longer than the default.
            #[cfg(target_os = "linux")]
            let builder = builder.tcp_user_timeout(None);
            builder
        };
        let no_proxy = proxy_variable(variables, "no_proxy").map(|it| it.value).unwrap_or_default();
        let mut proxied = builder();
        for proxy in [proxy(variables, "http")?, proxy(variables, "https")?].into_iter().flatten() {
            proxied = proxied.proxy(proxy.no_proxy(NoProxy::from_string(&no_proxy)));
        }
        let invalid = |error| SettingError::new(with_causes(&error));
        Ok(Client {
            proxied: proxied.build().map_err(invalid)?,
            direct: builder().build().map_err(invalid)?,
            no_proxy: no_proxy.to_ascii_lowercase().into(),
        })
    }

    /// Returns a client for the services of this machine or container, which no proxy can reach.
    pub(super) fn without_proxy(&self) -> Client {
        Client { proxied: self.direct.clone(), ..self.clone() }
    }

    /// Returns this client in the form that `aws-config` takes.
    pub(super) fn for_credentials(&self) -> SharedHttpClient {
        let client = self.clone();
        http_client_fn(move |settings, _| {
            // Only the local services have timeouts of their own, so that their absence is noticed.
            let own = settings.connect_timeout().zip(settings.read_timeout());
            let timeout = own.map_or(CONNECT_TIMEOUT, |(connect, read)| connect + read);
            SharedHttpConnector::new(CredentialsConnector { client: client.clone(), timeout })
        })
    }

    /// Sends a request to the store, and reads the whole response.
    pub(super) async fn send(
        &self,
        request: Request<Bytes>,
        activity: &Activity,
    ) -> io::Result<Response<Bytes>> {
        self.exchange(request, activity, MAX_OBJECT_BYTES).await
    }

    async fn exchange(
        &self,
        request: Request<Bytes>,
        activity: &Activity,
        max_bytes: u64,
    ) -> io::Result<Response<Bytes>> {
        let request =
            request.map(|rest| reqwest::Body::wrap(Upload { rest, activity: activity.clone() }));
        let request = reqwest::Request::try_from(request).map_err(explain)?;
        let client = if self.is_exempt(request.url()) { &self.direct } else { &self.proxied };
        let is_download = request.method() == Method::GET;
        let mut incoming = client.execute(request).await.map_err(explain)?;
        activity.record();
        let is_success = incoming.status().is_success();
        let mut body = Vec::new();
        while let Some(chunk) = incoming.chunk().await.map_err(explain)? {
            if (body.len() + chunk.len()) as u64 > max_bytes {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            body.extend_from_slice(&chunk);
            // Any other response is short, and must not defer the timeout by arriving slowly.
            if is_download && is_success {
                activity.record();
            }
            if !is_success && body.len() > MAX_ERROR_BYTES {
                body.truncate(MAX_ERROR_BYTES);
                break;
            }
        }
        Ok(Response::from(incoming).map(|_| body.into()))
    }

    /// Whether `no_proxy` lists the URL's host; or its port, with its host or one of its domains.
    fn is_exempt(&self, url: &reqwest::Url) -> bool {
        let host = url.host_str().unwrap_or_default();
        let address = format!(".{host}:{}", url.port_or_known_default().unwrap_or_default());
        let mut entries = self.no_proxy.split(',').map(|it| it.trim().trim_start_matches('.'));
        entries.any(|entry| entry == host || address.ends_with(&format!(".{entry}")))
    }
}

fn explain(error: reqwest::Error) -> io::Error {
    let why = with_causes(&error.without_url());
    if why.contains("certificate") {
        return io::Error::other(format!(
            "{why}. To trust a private CA, set AWS_CA_BUNDLE. The certificate must have the \
             endpoint's host among its subject alternative names"
        ));
    }
    io::Error::other(why)
}

fn tls_config(bundle: Option<&CaBundle>) -> Result<rustls::ClientConfig, SettingError> {
    let verifier = match bundle {
        None => Verifier::from_system_roots(),
        Some(bundle) => Verifier::from_file(&bundle.path).map_err(|error| {
            bundle.setting.error(format!("must name a file of PEM certificates: {error}"))
        })?,
    };
    Ok(rustls::ClientConfig::builder_with_provider(Arc::new(tenure_tls::provider()))
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions")
        .dangerous()
        // The AWS CLI accepts a store's self-signed CA certificate, and webpki does not.
        .with_custom_certificate_verifier(Arc::new(verifier.strict(false)))
        .with_no_client_auth())
}

/// Reads a variable as Python does: the name in lower case takes precedence, even if it is empty.
fn proxy_variable(variables: &Variables, name: &str) -> Option<Setting> {
    if variables.0.contains_key(name) {
        variables.get(name)
    } else {
        variables.get(&name.to_ascii_uppercase())
    }
}

/// Returns the proxy for URLs with this scheme.
fn proxy(variables: &Variables, scheme: &str) -> Result<Option<Proxy>, SettingError> {
    let Some(setting) = proxy_variable(variables, &format!("{scheme}_proxy")) else {
        return Ok(None);
    };
    let invalid = || setting.error("must be a URL such as http://USER:PASSWORD@HOST:PORT");
    let default_scheme = if setting.value.contains("://") { "" } else { "http://" };
    // The first pass escapes the special characters of a password.
    let escaped = reqwest::Url::parse(&format!("{default_scheme}{}", setting.value));
    let url = escaped.ok().and_then(|url| parse_url(url.as_str())).ok_or_else(invalid)?;
    let proxy = if scheme == "https" { Proxy::https(url) } else { Proxy::http(url) };
    proxy.map(Some).map_err(|_| invalid())
}

/// A request body that records progress whenever the connection takes a chunk of it.
struct Upload {
    rest: Bytes,
    activity: Activity,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.activity.record();
        let length = self.rest.len().min(CHUNK_BYTES);
        Poll::Ready((length > 0).then(|| Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

#[derive(Clone, Debug)]
struct CredentialsConnector {
    client: Client,
    timeout: Duration,
}

impl CredentialsConnector {
    async fn send(self, request: HttpRequest) -> io::Result<HttpResponse> {
        let request = request.try_into_http1x().map_err(io::Error::other)?;
        let request = request.map(|body| Bytes::copy_from_slice(body.bytes().unwrap_or_default()));
        let activity = Activity::default();
        let exchange = self.client.exchange(request, &activity, MAX_MESSAGE_BYTES);
        let response = within(self.timeout, exchange).await?;
        HttpResponse::try_from(response.map(Into::into)).map_err(io::Error::other)
    }
}

impl HttpConnector for CredentialsConnector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let response = self.clone().send(request);
        HttpConnectorFuture::new(async {
            response.await.map_err(|error| ConnectorError::io(error.into()))
        })
    }
}
