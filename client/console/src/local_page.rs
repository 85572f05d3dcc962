//! Security checks and response headers for a page that is served on localhost. The servers of the
//! laboratory and of the console both use them.
//!
//! A request must name this server in its `Host` header, which prevents DNS rebinding, and must not
//! be cross-origin.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};

/// The content type of plain text.
pub const TEXT: &str = "text/plain; charset=utf-8";
/// The content security policy: a page may load only its own files.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
                      connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'";

/// The `Host` header values that name a server on localhost: `127.0.0.1:PORT` and `localhost:PORT`.
pub struct LocalHosts([String; 2]);

impl LocalHosts {
    /// Returns the names of a server that listens on `port`.
    pub fn new(port: u16) -> LocalHosts {
        LocalHosts(["127.0.0.1", "localhost"].map(|host| format!("{host}:{port}")))
    }

    /// Whether the `Host` header of a request is one of these names.
    pub fn are_used_in(&self, headers: &HeaderMap) -> bool {
        self.are(headers.get(header::HOST).map(HeaderValue::as_bytes))
    }

    /// Whether a request is addressed to this server and is not cross-origin: it comes from this
    /// server's own page, or not from a page at all.
    pub fn admit(&self, headers: &HeaderMap) -> bool {
        let is_own = |origin: &HeaderValue| self.are(origin.as_bytes().strip_prefix(b"http://"));
        let site = headers.get("sec-fetch-site").map(HeaderValue::as_bytes);
        self.are_used_in(headers)
            && headers.get(header::ORIGIN).is_none_or(is_own)
            && site.is_none_or(|site| site == b"same-origin" || site == b"none")
    }

    fn are(&self, host: Option<&[u8]>) -> bool {
        self.0.iter().any(|known| host == Some(known.as_bytes()))
    }
}

/// Returns the 403 response for a request that does not come from this server's own web page.
pub fn refused() -> Response {
    respond(StatusCode::FORBIDDEN, TEXT, "only this server's own page may send requests")
}

/// Builds a response with headers that forbid other pages to embed it, and caches to store it.
pub fn respond(status: StatusCode, content_type: &'static str, body: impl Into<Body>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    (status, headers, body.into()).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_same_origin_requests_are_admitted() {
        let names = LocalHosts::new(7);
        for (headers, is_admitted) in [
            (vec![("host", "127.0.0.1:7")], true),
            (vec![("host", "localhost:7"), ("origin", "http://localhost:7")], true),
            (vec![("host", "localhost:7"), ("sec-fetch-site", "same-origin")], true),
            (vec![], false),
            (vec![("host", "example.com:7")], false),
            (vec![("host", "localhost:8")], false),
            (vec![("host", "localhost:7"), ("origin", "http://example.com")], false),
            (vec![("host", "localhost:7"), ("origin", "null")], false),
            (vec![("host", "localhost:7"), ("sec-fetch-site", "same-site")], false),
            (vec![("host", "localhost:7"), ("sec-fetch-site", "cross-site")], false),
        ] {
            let given = headers.iter().map(|&(name, value)| {
                (name.parse().expect("a name"), HeaderValue::from_static(value))
            });
            assert_eq!(names.admit(&given.collect()), is_admitted, "{headers:?}");
        }
    }
}
