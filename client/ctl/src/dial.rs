//! Connections to endpoints: over TCP or Unix sockets, with or without TLS.

use std::io;

use rustls::pki_types::ServerName;
use tenure_net::{dns, tcp};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tonic::codegen::http::uri::Authority;

use super::options::Options;

/// A TCP or Unix socket.
type Socket = Either<TcpStream, UnixStream>;
/// A connection that uses TLS if the endpoint requires it.
pub type Stream = Either<Socket, TlsStream<Socket>>;

/// A connector for one endpoint: its address and its TLS settings.
#[derive(Clone)]
pub struct Connector {
    address: Address,
    /// For a TLS connection: the connector, and the name that the server's certificate must have.
    tls: Option<(TlsConnector, ServerName<'static>)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Address {
    Network(Authority),
    /// The path of a Unix socket.
    UnixSocket(String),
}

impl Connector {
    /// Creates a connector for `endpoint`. `protocol` is the ALPN protocol for TLS: `h2` or
    /// `http/1.1`.
    ///
    /// Fails with a message for the user if the endpoint or the TLS options are invalid.
    pub fn new(options: &Options, endpoint: &str, protocol: &[u8]) -> Result<Connector, String> {
        // As in etcd's client, an endpoint without a scheme uses TLS if the first endpoint does.
        let is_first_encrypted = options
            .endpoints
            .first()
            .is_some_and(|first| matches!(parse_endpoint(first, false), Ok((_, true))));
        let (place, is_encrypted) =
            parse_endpoint(endpoint, options.tls.is_wanted() || is_first_encrypted)?;
        if !is_encrypted {
            return Ok(Connector { address: place, tls: None });
        }
        let connector = options.tls.connector(protocol).map_err(|error| error.to_string())?;
        let host = options.discovery.trusted_host().unwrap_or_else(|| place.host());
        let name =
            ServerName::try_from(host.to_owned()).map_err(|error| format!("{host:?}: {error}"))?;
        Ok(Connector { address: place, tls: Some((connector, name)) })
    }

    /// The HTTP authority of requests.
    pub fn authority(&self) -> &str {
        match &self.address {
            Address::Network(authority) => authority.as_str(),
            Address::UnixSocket(_) => "localhost",
        }
    }

    /// Whether the connection will be encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    /// Looks up the endpoint's host, so that a slow resolver does not use up the dial timeout.
    pub(crate) async fn prefetch(&self) {
        if let Address::Network(_) = self.address {
            dns::prefetch(&[self.address.host()]).await;
        }
    }

    /// Connects to the endpoint. With TLS, also performs the handshake.
    ///
    /// # Errors
    ///
    /// Fails if the endpoint cannot be reached, or the handshake fails.
    pub async fn connect(self) -> io::Result<Stream> {
        let socket = match &self.address {
            Address::Network(authority) => {
                let port = authority.port_u16().unwrap_or_default();
                Either::Left(tcp::connect(self.address.host(), port, None).await?)
            }
            Address::UnixSocket(path) => Either::Right(UnixStream::connect(path).await?),
        };
        match self.tls {
            None => Ok(Either::Left(socket)),
            Some((connector, name)) => {
                connector.connect(name, socket).await.map_err(explain).map(Either::Right)
            }
        }
    }
}

/// Rewords a TLS handshake error for the user, and suggests `--cacert` if the CA is unknown.
fn explain(error: io::Error) -> io::Error {
    let error = tenure_tls::explain_error(error);
    if !error.to_string().ends_with("unknown authority") {
        return error;
    }
    io::Error::new(error.kind(), format!("{error} (--cacert names the CA to trust)"))
}

impl Address {
    /// The host name to expect in the server's certificate. For a Unix socket this is, as in etcd,
    /// the file name without a `:port` suffix.
    fn host(&self) -> &str {
        match self {
            Address::Network(authority) => authority.host().trim_matches(['[', ']']),
            Address::UnixSocket(path) => {
                let name = path.rsplit('/').next().unwrap_or_default();
                name.rsplit_once(':').map_or(name, |(host, _)| host)
            }
        }
    }
}

/// Parses an endpoint into its address and whether it uses TLS.
///
/// An endpoint is `host:port`, `http://host:port`, `https://host:port`, `unix://path` or
/// `unixs://path`. `is_tls_wanted` decides for an endpoint without a scheme.
fn parse_endpoint(endpoint: &str, is_tls_wanted: bool) -> Result<(Address, bool), String> {
    let endpoint = endpoint.trim();
    for (scheme, is_encrypted) in [("unix:", false), ("unixs:", true)] {
        if let Some(path) = endpoint.strip_prefix(scheme) {
            let path = path.strip_prefix("//").unwrap_or(path);
            return Ok((Address::UnixSocket(path.to_owned()), is_encrypted));
        }
    }
    let (is_encrypted, address) = match endpoint.split_once("://") {
        None => (is_tls_wanted, endpoint),
        Some(("http", address)) => (false, address),
        Some(("https", address)) => (true, address),
        Some((scheme, _)) => {
            return Err(format!(
                "{scheme}:// is not supported, use http://, https://, unix:// or unixs://"
            ));
        }
    };
    let address = address.split('/').next().unwrap_or_default();
    let authority: Authority = address.parse().map_err(|error| format!("{error}"))?;
    // Require a port: HTTP's default, 80, is never what the user intends.
    if authority.port_u16().is_none_or(|port| port == 0) {
        return Err("the port is missing: expected host:port".to_owned());
    }
    Ok((Address::Network(authority), is_encrypted))
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    #[test]
    fn an_endpoint_is_an_address_or_the_path_of_a_socket() {
        for (endpoint, host, is_encrypted) in [
            (" 127.0.0.1:1", "127.0.0.1", false),
            ("http://[::1]:1/", "::1", false),
            ("https://a:1", "a", true),
            ("unix://localhost:2379", "localhost", false),
            ("unix:///run/a.sock", "a.sock", false),
            ("unixs:a/b:1", "b", true),
        ] {
            let (place, found) = parse_endpoint(endpoint, false).expect(endpoint);
            assert_eq!((place.host(), found), (host, is_encrypted), "{endpoint}");
        }
        assert_eq!(
            parse_endpoint("unix://a:1", true),
            Ok((Address::UnixSocket("a:1".to_owned()), false))
        );
        assert!(
            parse_endpoint("a:1", true).expect("an address").1,
            "with certificates, TLS is meant"
        );
        assert!(parse_endpoint("ftp://a:1", false).is_err());
    }

    #[test]
    fn endpoints_without_a_scheme_use_that_of_the_first_unless_tls_is_required() {
        for (flag, is_encrypted) in [
            ("--endpoints=https://a:1,b:1", true),
            ("--endpoints=http://a:1,b:1", false),
            ("--insecure-transport=false", true),
        ] {
            let command = Options::augment_args(clap::Command::new("ctl"));
            let options = Options::from_arg_matches(&command.get_matches_from(["ctl", flag]));
            let connector = Connector::new(&options.expect("they are valid"), "b:1", b"h2")
                .expect("an address");
            assert_eq!(connector.tls.is_some(), is_encrypted, "{flag}");
        }
    }
}
