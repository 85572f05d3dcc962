//! Protects the HTTP endpoints from web pages. The scripts of any page that is open in a browser on
//! the member's network can send requests to the member. `--cors` lists the origins that may read
//! the responses, and `--host-whitelist` the host names by which the member may be addressed.
//!
//! Browsers enforce `--cors`: they send a page's origin (`Origin`), and obey the server's
//! `Access-Control` headers. `--host-whitelist` protects against DNS rebinding, in which a page's
//! own host name is resolved to the member's address, so that the browser takes both for one
//! origin. A server certificate prevents that attack, so the host name is not checked on TLS
//! connections.
//!
//! gRPC needs neither protection. Only HTTP/2 with gRPC's content type is a call
//! (`compat::is_call`). Browsers use HTTP/2 only with TLS, and send a preflight request (`OPTIONS`)
//! before a cross-origin request of this type. No response of this server allows a page to use the
//! client certificate of the browser's user.

use axum::http::uri::Authority;
use axum::http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use axum::response::IntoResponse;
use tenure_net::Url;
use tonic::body::Body;

use crate::http::endpoints::NOSNIFF;

/// The allowed origins (`--cors`) and host names (`--host-whitelist`). An empty list allows all.
pub(crate) struct Cors {
    origins: Vec<String>,
    hosts: Vec<String>,
}

/// The value of `Access-Control-Allow-Origin` for a response, or `None` if the request's origin may
/// not read the response.
pub(crate) struct AllowedOrigin(Option<HeaderValue>);

impl Cors {
    pub(crate) fn new(origins: &[Url], hosts: &[String]) -> Cors {
        let mut texts: Vec<_> = origins.iter().map(Url::to_string).collect();
        // Browsers omit the default port from an origin, whereas `--cors` requires a port.
        for origin in origins {
            let port = if origin.is_encrypted() { ":443" } else { ":80" };
            texts.extend(origin.to_string().strip_suffix(port).map(str::to_owned));
        }
        Cors { origins: texts, hosts: hosts.to_vec() }
    }

    /// Checks an HTTP request, and returns the origins that may read its response.
    ///
    /// Returns the response to send as `Err` if the host name is not allowed, or if the request is
    /// a CORS preflight.
    pub(crate) fn admit<B>(
        &self,
        request: &Request<B>,
        is_encrypted: bool,
    ) -> Result<AllowedOrigin, Box<Response<Body>>> {
        // Browsers speak HTTP/2 only with TLS, and its `:authority` is masked (`grpc::authority`).
        if !is_encrypted && !self.hosts.is_empty() && request.version() != Version::HTTP_2 {
            let host = host(authority(request));
            if !self.hosts.iter().any(|known| known == host) {
                return Err(Box::new(misdirected(host)));
            }
        }
        let readers = AllowedOrigin(self.readers(request.headers().get(header::ORIGIN)));
        if request.method() == Method::OPTIONS {
            Err(Box::new(readers.mark(Response::default())))
        } else {
            Ok(readers)
        }
    }

    /// Whether a request may open a WebSocket.
    ///
    /// Browsers do not apply CORS to WebSocket connections, so the server enforces the same rule: a
    /// cross-origin page must be allowed by `--cors`, and `*` does not cover credentials that the
    /// browser adds by itself.
    pub(crate) fn admits_websocket<B>(
        &self,
        request: &Request<B>,
        has_ambient_credentials: bool,
    ) -> bool {
        let Some(origin) = request.headers().get(header::ORIGIN) else { return true };
        let page = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
        if page.is_some_and(|(_, page)| page.eq_ignore_ascii_case(authority(request))) {
            return true;
        }
        if self.origins.is_empty() {
            !has_ambient_credentials
        } else {
            self.readers(Some(origin)).is_some()
        }
    }

    fn readers(&self, origin: Option<&HeaderValue>) -> Option<HeaderValue> {
        if self.origins.is_empty() {
            return Some(HeaderValue::from_static("*"));
        }
        origin
            .filter(|origin| self.origins.iter().any(|known| known.as_bytes() == origin.as_bytes()))
            .cloned()
    }
}

impl AllowedOrigin {
    /// Adds the CORS headers to a response, if the request's origin is allowed.
    pub(crate) fn mark(self, mut response: Response<Body>) -> Response<Body> {
        if let Some(origin) = self.0 {
            let headers = response.headers_mut();
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            for (name, value) in [
                (header::ACCESS_CONTROL_ALLOW_METHODS, "POST, GET, OPTIONS, PUT, DELETE"),
                (header::ACCESS_CONTROL_ALLOW_HEADERS, "accept, content-type, authorization"),
            ] {
                headers.insert(name, HeaderValue::from_static(value));
            }
        }
        response
    }
}

fn authority<B>(request: &Request<B>) -> &str {
    let authority = request.uri().authority().map(Authority::as_str);
    authority.or_else(|| request.headers().get(header::HOST)?.to_str().ok()).unwrap_or_default()
}

/// Returns the host part of `host:port`, as Go's parser does.
fn host(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, _)) if host.starts_with('[') && host.ends_with(']') => &host[1..host.len() - 1],
        Some((host, _)) if !host.contains(':') => host,
        _ => authority,
    }
}

fn misdirected(host: &str) -> Response<Body> {
    let text = format!(
        "The host name {host:?} is not allowed (protection against DNS rebinding).\n\
         Add the name to --host-whitelist, or use https, where every name is accepted.\n"
    );
    (StatusCode::MISDIRECTED_REQUEST, [NOSNIFF], text).into_response().map(Body::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pages(url: &str) -> Vec<Url> {
        vec![url.parse().expect("a URL")]
    }

    /// Sends a request through `cors`. Returns the status if `cors` itself responds, and the value
    /// of `Access-Control-Allow-Origin`.
    fn ask(cors: &Cors, method: Method, host: &str, origin: &str) -> (Option<u16>, Option<String>) {
        let request = Request::builder().method(method).uri("/health").header(header::HOST, host);
        let request = request.header(header::ORIGIN, origin).body(()).expect("a request");
        let (status, response) = match cors.admit(&request, false) {
            Ok(readers) => (None, readers.mark(Response::default())),
            Err(response) => (Some(response.status().as_u16()), *response),
        };
        let readers = response.headers().get(header::ACCESS_CONTROL_ALLOW_ORIGIN);
        assert_eq!(
            readers.is_some(),
            response.headers().contains_key(header::ACCESS_CONTROL_ALLOW_HEADERS)
        );
        (status, readers.map(|origin| origin.to_str().expect("text").to_owned()))
    }

    #[test]
    fn only_listed_origins_may_read_responses() {
        let everybody = Some("*".to_owned());
        assert_eq!(ask(&Cors::new(&[], &[]), Method::GET, "x", "http://a.org"), (None, everybody));
        for (listed, page) in [
            ("http://a.org:8080", "http://a.org:8080"),
            ("http://a.org:80", "http://a.org"),
            ("https://a.org:443", "https://a.org"),
        ] {
            let cors = Cors::new(&pages(listed), &[]);
            let readers = Some(page.to_owned());
            assert_eq!(ask(&cors, Method::POST, "x", page), (None, readers.clone()));
            assert_eq!(ask(&cors, Method::OPTIONS, "x", page), (Some(200), readers));
            for other in ["http://b.org", "http://a.org:81", ""] {
                assert_eq!(ask(&cors, Method::POST, "x", other), (None, None), "{listed}: {other}");
                assert_eq!(ask(&cors, Method::OPTIONS, "x", other), (Some(200), None));
            }
        }
    }

    #[test]
    fn host_whitelist_applies_only_without_tls() {
        let cors = Cors::new(&[], &["a.org", "::1", "127.0.0.1"].map(str::to_owned));
        for (host, status) in [
            ("a.org", None),
            ("a.org:2379", None),
            ("127.0.0.1:2379", None),
            ("[::1]:2379", None),
            ("b.org", Some(421)),
            ("a.org.b.org:2379", Some(421)),
            ("a.org:1:2", Some(421)),
            ("", Some(421)),
        ] {
            assert_eq!(ask(&cors, Method::POST, host, "").0, status, "{host}");
        }
        let request = Request::builder().header(header::HOST, "b.org").body(()).expect("a request");
        assert!(cors.admit(&request, true).is_ok(), "a certificate says who the member is");
    }
}
