//! Subject alternative names: which hosts they match, and which of them a CA's name constraints
//! allow.

use std::net::IpAddr;

/// A subject alternative name.
#[derive(Clone, Debug)]
pub(crate) enum Name {
    Dns(String),
    Ip(IpAddr),
    Email(String),
    Uri(String),
}

/// A name constraint: a set of names of one kind that a CA permits or excludes (RFC 5280,
/// §4.2.1.10).
#[derive(Clone, Debug)]
pub(crate) enum Constraint {
    Dns(String),
    Ip { network: IpAddr, mask: IpAddr },
    Email(String),
    Uri(String),
}

impl Name {
    /// Whether this name matches `host`, a host name or IP address.
    ///
    /// As in Go, a wildcard must be the whole first label, and needs only one label after it:
    /// `*.etcd` is common in container networks.
    pub(crate) fn matches(&self, host: &str) -> bool {
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        match (self, bare.parse::<IpAddr>()) {
            (Name::Ip(own), Ok(address)) => own.to_canonical() == address.to_canonical(),
            (Name::Dns(pattern), Err(_)) => {
                let name = host.strip_suffix('.').unwrap_or(host);
                let domain = pattern.strip_prefix("*.");
                if !is_host_name(name) || !is_host_name(domain.unwrap_or(pattern)) {
                    return !name.is_empty() && pattern.eq_ignore_ascii_case(host);
                }
                match domain {
                    Some(domain) => name
                        .split_once('.')
                        .is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
                    None => pattern.eq_ignore_ascii_case(name),
                }
            }
            _ => false,
        }
    }

    /// Whether a CA with these name constraints may certify this name. Constraints on other kinds
    /// of names do not apply, but as in Go, the name must be well formed if there is any
    /// constraint.
    pub(crate) fn is_allowed(&self, permitted: &[Constraint], excluded: &[Constraint]) -> bool {
        if permitted.len() + excluded.len() > 0 && !self.is_well_formed() {
            return false;
        }
        let mut permits = permitted.iter().filter_map(|it| self.is_in(it, false)).peekable();
        let is_permitted = permits.peek().is_none() || permits.any(|is_in| is_in);
        is_permitted && !excluded.iter().any(|it| self.is_in(it, true) == Some(true))
    }

    fn is_well_formed(&self) -> bool {
        match self {
            Name::Dns(name) => name.is_empty() || is_domain(name),
            Name::Ip(_) => true,
            Name::Email(name) => mailbox_of(name).is_some(),
            Name::Uri(uri) => host_of(uri).is_some(),
        }
    }

    /// Whether this name falls under the name constraint `constraint`, or `None` if the constraint
    /// is for another kind of name. In doubtful cases, such as an unparsable name or a wildcard
    /// that only overlaps the constraint, the result is `is_exclusion`, so that the doubt counts
    /// against the certificate.
    fn is_in(&self, constraint: &Constraint, is_exclusion: bool) -> Option<bool> {
        Some(match (self, constraint) {
            (Name::Dns(name), Constraint::Dns(domain)) => {
                let is_partly_in = name.starts_with("*.") && self.matches(domain);
                is_under(name, domain) || is_exclusion && is_partly_in
            }
            (Name::Ip(address), Constraint::Ip { network, mask }) => match (address, network, mask)
            {
                (IpAddr::V4(it), IpAddr::V4(network), IpAddr::V4(mask)) => {
                    it & mask == network & mask
                }
                (IpAddr::V6(it), IpAddr::V6(network), IpAddr::V6(mask)) => {
                    it & mask == network & mask
                }
                _ => is_exclusion && address.to_canonical() != *address,
            },
            (Name::Email(name), Constraint::Email(mailbox)) if mailbox.contains('@') => {
                mailbox_of(name)
                    .zip(mailbox_of(mailbox))
                    .map_or(is_exclusion, |(one, other)| one == other)
            }
            (Name::Email(name), Constraint::Email(domain)) => {
                mailbox_of(name).map_or(is_exclusion, |(_, host)| is_under(&host, domain))
            }
            (Name::Uri(uri), Constraint::Uri(domain)) => {
                host_of(uri).map_or(is_exclusion, |host| is_under(host, domain))
            }
            _ => return None,
        })
    }
}

/// Whether `name` is a valid host name by Go's rule, which allows underscores.
fn is_host_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    name.split('.')
        .all(|label| !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed))
}

/// Whether `name` can be compared with a constraint: every label is non-empty printable ASCII.
fn is_domain(name: &str) -> bool {
    name.split('.')
        .all(|label| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic()))
}

/// Parses an email address (RFC 2821, §4.1.2). Returns the local part without quotes and escapes,
/// and the domain in lower case.
fn mailbox_of(address: &str) -> Option<(String, String)> {
    let (local, domain) = address.rsplit_once('@').filter(|(_, domain)| is_domain(domain))?;
    let quoted = local.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let mut characters = quoted.unwrap_or(local).chars();
    let mut plain = String::new();
    while let Some(character) = characters.next() {
        let is_special =
            quoted.is_none() && (!character.is_ascii_graphic() || "()<>[]:;@,".contains(character));
        match character {
            '\\' => plain.push(characters.next()?),
            _ if character == '"' || is_special => return None,
            _ => plain.push(character),
        }
    }
    (quoted.is_some() || plain.split('.').all(|atom| !atom.is_empty()))
        .then(|| (plain, domain.to_ascii_lowercase()))
}

/// Whether `name` is `domain` or one of its subdomains. A domain that begins with a dot matches
/// only subdomains.
fn is_under(name: &str, domain: &str) -> bool {
    let name = name.trim_end_matches('.').as_bytes();
    let Some(at) = name.len().checked_sub(domain.len()) else { return false };
    let (before, suffix) = name.split_at(at);
    let is_at_label = if domain.starts_with('.') {
        !before.is_empty()
    } else {
        before.is_empty() || before.ends_with(b".")
    };
    domain.is_empty() || is_at_label && suffix.eq_ignore_ascii_case(domain.as_bytes())
}

/// The host name in a URI, or `None` if the URI has no valid host name or has an IP address.
fn host_of(uri: &str) -> Option<&str> {
    let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?.split(':').next()?;
    (is_host_name(host) && host.parse::<IpAddr>().is_err()).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dns(name: &str) -> Name {
        Name::Dns(name.to_owned())
    }

    #[test]
    fn hosts_are_matched_as_by_go() {
        for (pattern, host, matches) in [
            ("*.etcd", "n1.etcd", true),
            ("*.etcd", "N1.ETCD.", true),
            ("*.etcd", "etcd", false),
            ("*.etcd", "a.n1.etcd", false),
            ("n*.etcd", "n1.etcd", false),
            ("*", "n1", false),
            ("etcd_1", "etcd_1", true),
            ("*.etcd", "*.etcd", true),
            ("127.0.0.1", "127.0.0.1", false),
            ("", "", false),
        ] {
            assert_eq!(dns(pattern).matches(host), matches, "{pattern} {host}");
        }
        let address = Name::Ip([127, 0, 0, 1].into());
        assert_eq!(
            ["127.0.0.1", "[::ffff:127.0.0.1]", "127.0.0.2"].map(|host| address.matches(host)),
            [true, true, false]
        );
    }

    #[test]
    fn a_constrained_ca_certifies_only_names_that_can_be_compared() {
        let excluded = [Constraint::Email("ann@example.org".to_owned())];
        let email = |name: &str| Name::Email(name.to_owned());
        let uri = |name: &str| Name::Uri(name.to_owned());
        for name in [
            dns("a..b"),
            dns("a."),
            uri("urn:a"),
            uri("spiffe://10.0.0.1/a"),
            email("a"),
            email("a..b@c"),
        ] {
            assert!(name.is_allowed(&[], &[]) && !name.is_allowed(&[], &excluded), "{name:?}");
        }
        let is_allowed = |name| email(name).is_allowed(&[], &excluded);
        assert_eq!(
            ["\"ann\"@example.org", "a\\nn@EXAMPLE.org", "Ann@example.org"].map(is_allowed),
            [false, false, true]
        );
    }

    #[test]
    fn name_constraints_apply_only_to_names_of_the_same_type() {
        let domain = |domain: &str| Constraint::Dns(domain.to_owned());
        let permitted = [domain("example.org")];
        let excluded = [domain("secret.example.org")];
        for (name, is_allowed) in [
            ("example.org", true),
            ("a.b.EXAMPLE.org", true),
            ("badexample.org", false),
            ("a.secret.example.org", false),
            ("*.example.org", false),
            ("*.a.example.org", true),
        ] {
            assert_eq!(dns(name).is_allowed(&permitted, &excluded), is_allowed, "{name}");
        }
        let address = Name::Ip([10, 1, 2, 3].into());
        let network = |first| {
            [Constraint::Ip { network: [first, 0, 0, 0].into(), mask: [255, 0, 0, 0].into() }]
        };
        assert!(address.is_allowed(&permitted, &excluded) && address.is_allowed(&network(10), &[]));
        assert!(!address.is_allowed(&network(11), &[]) && !address.is_allowed(&[], &network(10)));
        let spiffe = [Constraint::Uri("example.org".to_owned())];
        let is_allowed = |uri: &str| Name::Uri(uri.to_owned()).is_allowed(&spiffe, &[]);
        assert_eq!(
            ["spiffe://example.org/a", "spiffe://example.com/a", "urn:a"].map(is_allowed),
            [true, false, false]
        );
    }
}
