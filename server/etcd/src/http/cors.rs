//! Protects the HTTP endpoints from web pages. The scripts of any page that is open in a browser on
//! the member's network can send requests to the member. `--cors` lists the origins that may do so,
//! and `--host-whitelist` the host names by which the member may be addressed.
//!
//! A browser names the page's origin (`Origin`) in every request, except in a GET or HEAD that goes
//! to that origin, or whose response the page cannot read. The member refuses an origin that is not
//! listed. It is not enough to leave out the `Access-Control` headers, because browsers send a
//! plain POST without asking, and apply no CORS to WebSockets.
//!
//! In DNS rebinding, a page's own host name is resolved to the member's address, so that the
//! browser takes both for one origin. So an origin that equals `Host` proves nothing, unless there
//! is a server certificate, or the host cannot be rebound. `--host-whitelist` also keeps such a
//! page from reading the status pages.
//!
//! gRPC needs neither protection. Only HTTP/2 with gRPC's content type is a call
//! (`compat::is_call`). Browsers use HTTP/2 only with TLS, and send a preflight request (`OPTIONS`)
//! before a cross-origin request of this type. No response of this server allows a page to use the
//! client certificate of the browser's user.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use axum::response::IntoResponse;
use tonic::Status;
use tonic::body::Body;

use crate::http::endpoints::NOSNIFF;
use crate::http::gateway::{self, websocket};
use crate::options::WebOrigin;

/// The allowed origins (`--cors`) and host names (`--host-whitelist`).
pub(crate) struct Cors {
    allows_any_origin: bool,
    origins: Vec<String>,
    /// An empty list allows all host names.
    hosts: Vec<String>,
}

/// The use of TLS on a request's connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Security {
    Plain,
    Encrypted,
    /// The connection is encrypted, and the client has presented a certificate.
    Certified,
}

/// The value of `Access-Control-Allow-Origin` for a response, if it needs one.
pub(crate) struct AllowedOrigin(Option<HeaderValue>);

impl Cors {
    pub(crate) fn new(listed: &[WebOrigin], hosts: &[String]) -> Cors {
        let mut origins = Vec::new();
        for origin in listed {
            let WebOrigin::At(url) = origin else { continue };
            // Browsers omit the default port from an origin, whereas `--cors` requires a port.
            let port = if url.is_encrypted() { ":443" } else { ":80" };
            origins.extend(url.to_string().strip_suffix(port).map(str::to_owned));
            origins.push(url.to_string());
        }
        Cors { allows_any_origin: listed.contains(&WebOrigin::Any), origins, hosts: hosts.to_vec() }
    }

    /// Checks an HTTP request, and returns the origins that may read its response.
    ///
    /// Returns the response to send as `Err` if the host name or the origin is not allowed, or if
    /// the request is a CORS preflight.
    pub(crate) fn admit<B>(
        &self,
        request: &Request<B>,
        security: Security,
    ) -> Result<AllowedOrigin, Box<Response<Body>>> {
        // Browsers speak HTTP/2 only with TLS, and its `:authority` is masked (`grpc::authority`).
        if security == Security::Plain
            && !self.hosts.is_empty()
            && request.version() != Version::HTTP_2
        {
            let host = host(authority(request));
            if !self.hosts.iter().any(|known| known == host) {
                return Err(Box::new(misdirected(host)));
            }
        }
        let readers = self.admit_origin(request, security)?;
        if request.method() == Method::OPTIONS {
            Err(Box::new(readers.mark(Response::default())))
        } else {
            Ok(readers)
        }
    }

    /// Like [`Self::admit`], but checks only the origin.
    pub(crate) fn admit_origin<B>(
        &self,
        request: &Request<B>,
        security: Security,
    ) -> Result<AllowedOrigin, Box<Response<Body>>> {
        let any = AllowedOrigin(self.allows_any_origin.then(|| HeaderValue::from_static("*")));
        let Some(origin) = request.headers().get(header::ORIGIN) else { return Ok(any) };
        if self.origins.iter().any(|known| known.as_bytes() == origin.as_bytes()) {
            return Ok(AllowedOrigin(Some(origin.clone())));
        }
        // As in CORS, `*` does not cover the credentials that a browser adds by itself.
        let has_ambient_credentials = security == Security::Certified
            || websocket::is_requested(request) && websocket::cookie(request.headers()).is_some();
        if self.allows_any_origin && !has_ambient_credentials
            || self.is_own(origin, authority(request), security)
        {
            return Ok(any);
        }
        let refusal = Status::permission_denied("the origin of this page is not listed in --cors");
        Err(Box::new(gateway::failed(&refusal)))
    }

    /// Whether `origin` is certainly the member's own, which the request addresses as `authority`.
    /// The member has no pages, but some WebSocket libraries send that origin.
    fn is_own(&self, origin: &HeaderValue, authority: &str, security: Security) -> bool {
        let page = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
        let host = host(authority);
        let cannot_be_rebound = security != Security::Plain
            || host == "localhost"
            || host.parse::<IpAddr>().is_ok()
            || self.hosts.iter().any(|known| known == host);
        cannot_be_rebound && page.is_some_and(|(_, page)| page.eq_ignore_ascii_case(authority))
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
                (
                    header::ACCESS_CONTROL_ALLOW_HEADERS,
                    "accept, content-type, authorization, idempotency-key, tenure-session, \
                     tenure-serial, tenure-window",
                ),
                (header::ACCESS_CONTROL_EXPOSE_HEADERS, "tenure-execution, tenure-revision"),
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

    fn pages(url: &str) -> Vec<WebOrigin> {
        vec![WebOrigin::At(url.parse().expect("a URL"))]
    }

    /// Sends a request through `cors`. Returns the status if `cors` itself responds, and the value
    /// of `Access-Control-Allow-Origin`.
    fn ask(cors: &Cors, method: Method, host: &str, origin: &str) -> (Option<u16>, Option<String>) {
        let request = Request::builder().method(method).uri("/health").header(header::HOST, host);
        let request = request.header(header::ORIGIN, origin).body(()).expect("a request");
        let (status, response) = match cors.admit(&request, Security::Plain) {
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
    fn only_listed_origins_may_send_requests() {
        let refused = (Some(403), None);
        assert_eq!(ask(&Cors::new(&[], &[]), Method::GET, "x", "http://a.org"), refused);
        let open = Cors::new(&[WebOrigin::Any], &[]);
        assert_eq!(ask(&open, Method::GET, "x", "http://a.org"), (None, Some("*".to_owned())));
        for (listed, page) in [
            ("http://a.org:8080", "http://a.org:8080"),
            ("http://a.org:80", "http://a.org"),
            ("https://a.org:443", "https://a.org"),
        ] {
            let cors = Cors::new(&pages(listed), &[]);
            let readers = Some(page.to_owned());
            assert_eq!(ask(&cors, Method::POST, "x", page), (None, readers.clone()));
            assert_eq!(ask(&cors, Method::OPTIONS, "x", page), (Some(200), readers));
            for other in ["http://b.org", "http://a.org:81", "null", ""] {
                assert_eq!(ask(&cors, Method::POST, "x", other), refused, "{listed}: {other}");
                assert_eq!(ask(&cors, Method::OPTIONS, "x", other), refused);
            }
        }
    }

    #[test]
    fn a_client_certificate_needs_an_origin_that_is_listed_by_name() {
        let request = Request::builder().header(header::ORIGIN, "http://a.org");
        let request = request.body(()).expect("a request");
        let open = Cors::new(&[WebOrigin::Any], &[]);
        assert!(open.admit(&request, Security::Encrypted).is_ok());
        assert!(open.admit(&request, Security::Certified).is_err());
        let listed = Cors::new(&pages("http://a.org:80"), &[]);
        assert!(listed.admit(&request, Security::Certified).is_ok());
    }

    #[test]
    fn host_whitelist_applies_only_without_tls() {
        let cors = Cors::new(&[WebOrigin::Any], &["a.org", "::1", "127.0.0.1"].map(str::to_owned));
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
        assert!(
            cors.admit(&request, Security::Encrypted).is_ok(),
            "a certificate says who the member is"
        );
    }
}
