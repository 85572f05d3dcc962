//! The URLs in command-line flags, parsed and formatted as in etcd: `http://host:port` or
//! `https://host:port`, without a path; or `unix://path` and `unixs://path`, for Unix sockets.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::str::FromStr;

/// A URL to listen at, connect to, or advertise to members or clients. Member and cluster ids are
/// computed from the text of URLs, so the text is normalized only as etcd does it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Url {
    text: String,
    /// The start and end offsets in `text` of `host:port`, or of the path of a Unix socket.
    address: (usize, usize),
    /// The TCP port, or `None` for a Unix socket.
    port: Option<u16>,
    is_encrypted: bool,
}

/// An error from parsing a URL. Each variant holds the rejected text.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UrlError {
    /// The scheme is not `http`, `https`, `unix` or `unixs`.
    #[error("{0:?}: the scheme must be http, https, unix or unixs")]
    Scheme(String),
    /// The host or port is missing or invalid, or the URL contains an invalid character.
    #[error("{0:?}: expected http://host:port")]
    Form(String),
    /// The URL has a path, even if only a slash.
    #[error("{0:?}: a URL must not contain a path")]
    Path(String),
    /// The path of a Unix socket is missing or invalid.
    #[error(
        "{0:?}: expected unix:///path/of/socket, or unix://name for one in the working directory"
    )]
    Socket(String),
}

impl Url {
    /// The address to connect to: `host:port`, or the path of a Unix socket.
    pub fn address(&self) -> &str {
        &self.text[self.address.0..self.address.1]
    }

    /// The path of the Unix socket, or `None` for TCP. The path is relative to the working
    /// directory, unless it begins with a slash.
    pub fn socket(&self) -> Option<&Path> {
        self.port.is_none().then(|| Path::new(self.address()))
    }

    /// The host name or IP address, without the brackets of an IPv6 address. For a Unix socket, the
    /// name that etcd's clients expect in a certificate: the file name up to its last colon.
    pub fn host(&self) -> &str {
        let Some(_) = self.port else {
            let name = self.address().rsplit('/').next().unwrap_or_default();
            return name.rsplit_once(':').map_or(name, |(host, _)| host);
        };
        let (host, _) = self.address().rsplit_once(':').expect("it was checked");
        host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
    }

    /// Whether the scheme requires TLS: `https` or `unixs`.
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// The TCP port, or `None` for a Unix socket.
    pub fn port(&self) -> Option<u16> {
        self.port
    }

    /// Resolves the host and port to a socket address. Fails for a Unix socket.
    ///
    /// As in Go, an IPv4 address is preferred if the name has several, because clients of
    /// `localhost:2379` try 127.0.0.1.
    pub async fn resolve(&self) -> io::Result<SocketAddr> {
        let port = self.port.ok_or(io::ErrorKind::AddrNotAvailable)?;
        let mut addresses = crate::dns::resolve(self.host(), port).await?;
        addresses.sort_by_key(|address| !address.is_ipv4());
        addresses.first().copied().ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
    }

    /// Parses the URL of a Unix socket. As in etcd, the path is everything after the scheme.
    fn parse_socket(text: &str) -> Option<Url> {
        let (scheme, rest) = text.split_once(':')?;
        let (slashes, path) = rest.strip_prefix("//").map_or(("", rest), |path| ("//", path));
        // As in any URL, the part before the first slash is a host, which may be preceded by a user
        // and followed by a port.
        let host = path.split('/').next().unwrap_or_default();
        let user = host.rfind('@').map_or(0, |at| at + 1);
        let port = host[user..].rsplit_once(':').map_or("", |(_, port)| port);
        // Other characters are written differently in a URL and in a path, and clients confuse the
        // two spellings.
        let is_plain = path
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.~+=:@/$&;".contains(&byte));
        let is_rooted = path.starts_with('/');
        if path.len() == user || !port.bytes().all(|byte| byte.is_ascii_digit()) || !is_plain {
            return None;
        }
        if slashes.is_empty() && !is_rooted {
            return None;
        }
        let scheme = scheme.to_ascii_lowercase();
        let start = scheme.len() + ":".len() + slashes.len();
        let address = (start + user, start + path.len());
        let is_encrypted = scheme == "unixs";
        Some(Url { text: format!("{scheme}:{rest}"), address, port: None, is_encrypted })
    }
}

impl FromStr for Url {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Url, UrlError> {
        let text = text.trim();
        let owned = || text.to_owned();
        let scheme = text.split(':').next().unwrap_or_default();
        if ["unix", "unixs"].iter().any(|known| scheme.eq_ignore_ascii_case(known)) {
            return Url::parse_socket(text).ok_or_else(|| UrlError::Socket(owned()));
        }
        let (scheme, rest) = text.split_once("://").ok_or_else(|| UrlError::Scheme(owned()))?;
        let scheme = scheme.to_ascii_lowercase();
        let is_encrypted = match scheme.as_str() {
            "http" => false,
            "https" => true,
            _ => return Err(UrlError::Scheme(owned())),
        };
        // As in etcd, the user, query and fragment have no meaning. They are kept only because ids
        // are computed from the text.
        let rest = rest
            .split_once('#')
            .map_or(rest, |(before, fragment)| if fragment.is_empty() { before } else { rest });
        let (address, _) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        if rest[address.len()..].starts_with('/') {
            return Err(UrlError::Path(owned()));
        }
        let authority = address.rsplit_once('@').map_or(address, |(_, authority)| authority);
        let port = port_of(authority).ok_or_else(|| UrlError::Form(owned()))?;
        if rest.contains(|c: char| c.is_ascii_control() || c == ' ' || !c.is_ascii()) {
            return Err(UrlError::Form(owned()));
        }
        let start = scheme.len() + "://".len() + address.len() - authority.len();
        let address = (start, start + authority.len());
        Ok(Url { text: format!("{scheme}://{rest}"), address, port: Some(port), is_encrypted })
    }
}

/// Parses `host:port` and returns the port, or `None` if the host or port is invalid.
fn port_of(authority: &str) -> Option<u16> {
    let (host, port) = authority.rsplit_once(':')?;
    let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let is_host = match in_brackets {
        Some(address) => !address.is_empty(),
        None => {
            !host.is_empty() && !host.contains([':', '[', ']', '%', '\\', '^', '`', '{', '|', '}'])
        }
    };
    (is_host && port.bytes().all(|byte| byte.is_ascii_digit())).then(|| port.parse().ok())?
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_host_and_port_urls_are_accepted() {
        for (good, host, port) in [
            ("http://127.0.0.1:2379", "127.0.0.1", 2379),
            ("http://localhost:1", "localhost", 1),
            ("http://[::1]:2380", "::1", 2380),
            ("http://u:p@a:1", "a", 1),
            ("http://a:1?q", "a", 1),
            ("http://a:1#f", "a", 1),
            ("http://a:0080", "a", 80),
            ("https://a:1", "a", 1),
        ] {
            let url: Url = good.parse().unwrap_or_else(|error| panic!("{good}: {error}"));
            assert_eq!(
                (url.to_string().as_str(), url.host(), url.port()),
                (good, host, Some(port))
            );
        }
        for bad in [
            "a:1",
            "http://a",
            "http://:1",
            "http://a:x",
            "http://a:+1",
            "http://a:1/",
            "http://a:1/p",
            "http://a:70000",
            "http://::1:1",
            "http://[]:1",
            "http://a b:1",
            "http://a%b:1",
            "",
        ] {
            assert!(bad.parse::<Url>().is_err(), "{bad}");
        }
    }

    #[test]
    fn unix_urls_parse_as_socket_paths() {
        for (good, path, host) in [
            ("unix://localhost:2379", "localhost:2379", "localhost"),
            ("unix:///run/tenure.sock", "/run/tenure.sock", "tenure.sock"),
            ("unixs://a/b:c", "a/b:c", "b"),
            ("unix://a", "a", "a"),
            ("unix://u@a/@b:1", "a/@b:1", "@b"),
            ("unix:/a", "/a", "a"),
        ] {
            let url: Url = good.parse().unwrap_or_else(|error| panic!("{good}: {error}"));
            assert_eq!((url.to_string().as_str(), url.host(), url.port()), (good, host, None));
            assert_eq!(url.socket(), Some(Path::new(path)), "{good}");
            assert_eq!(url.is_encrypted(), good.starts_with("unixs"));
        }
        for bad in [
            "unix:a",
            "unix:",
            "unix://",
            "unix://u@",
            "unix://a:b",
            "unix:///a%20b",
            "unix:///a b",
            "unix://a?q",
        ] {
            assert!(bad.parse::<Url>().is_err(), "{bad}");
        }
    }

    #[test]
    fn urls_are_normalized() {
        for (text, written) in [
            (" http://a:1\t", "http://a:1"),
            ("HTTP://A:1", "http://A:1"),
            ("http://a:1#", "http://a:1"),
        ] {
            assert_eq!(text.parse::<Url>().expect(text).to_string(), written);
        }
    }
}
