//! Warnings about imported ACLs that no client can match, or that need certain flags.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_store::znodes::{AclEntry, Record, Scheme, parse_network, perms};

use crate::digest::{DigestAlgorithm, hash_len};

/// The suffix that replaces the password hash when an ACL id of an unknown scheme is imported as a
/// digest id. No password matches such an id.
const UNSUPPORTED: &[u8] = b":unsupported";

/// Converts an imported ACL id to a scheme that Tenure knows.
///
/// An id of a custom authentication provider becomes the digest id `SCHEME/ID:unsupported`, which
/// no password matches. The znode stays protected, and the operator can see whom the entry was for.
pub(super) fn known_id(scheme: &[u8], id: &Bytes) -> (Scheme, Bytes) {
    if let Some(scheme) = Scheme::from_name(scheme) {
        return (scheme, id.clone());
    }
    let user =
        [scheme, b"/", id].concat().into_iter().map(|byte| if byte == b':' { b'_' } else { byte });
    (Scheme::Digest, user.chain(UNSUPPORTED.iter().copied()).collect())
}

/// Describes why no client can match an ACL entry on a cluster with the default flags. Returns
/// `None` if a client can match it.
fn obstacle(entry: &AclEntry<'_>) -> Option<String> {
    let text = match entry.scheme {
        Scheme::World => return None,
        Scheme::Ip if parse_network(entry.id).is_some() => return None,
        Scheme::Digest if entry.id.ends_with(UNSUPPORTED) => {
            "ids of a custom authentication provider, which no client can match"
        }
        Scheme::Digest => {
            match hash_len(entry.id).map(DigestAlgorithm::names_for).filter(|it| !it.is_empty()) {
                Some(names) if names == [DigestAlgorithm::default().name()] => return None,
                Some(names) => {
                    return Some(format!(
                        "digests that need --zookeeper-digest-algorithm {}",
                        names.join(" or ")
                    ));
                }
                None => "digest ids without a valid hash, which no password matches",
            }
        }
        Scheme::Sasl => {
            "sasl ids, which need a user of that name in --zookeeper-jaas-file, or Kerberos"
        }
        Scheme::X509 => "x509 ids, which need a tls:// listener with --trusted-ca-file",
        Scheme::Ip | Scheme::Super => "invalid ids, which no client can match",
    };
    Some(text.to_owned())
}

/// Returns warnings about znodes whose ACLs grant a permission only to ids that no client can match
/// with the default flags. There is one warning per reason, with the number of affected znodes and
/// the first one's path.
pub(super) fn warnings<'a>(records: impl Iterator<Item = &'a Record>) -> Vec<String> {
    let mut found = BTreeMap::<String, (usize, &Bytes)>::new();
    for Record { path, acl, .. } in records {
        let usable = acl
            .entries()
            .filter(|entry| obstacle(entry).is_none())
            .fold(0, |all, entry| all | entry.perms);
        let blocked = acl.entries().filter(|entry| entry.perms & perms::ALL & !usable != 0);
        let mut obstacles: Vec<_> = blocked.filter_map(|entry| obstacle(&entry)).collect();
        if obstacles.is_empty() && usable & perms::ALL == 0 {
            obstacles.push("the super user".to_owned());
        }
        obstacles.sort_unstable();
        obstacles.dedup();
        for obstacle in obstacles {
            found.entry(obstacle).or_insert((0, path)).0 += 1;
        }
    }
    let describe = |(obstacle, (count, path)): (String, (usize, &Bytes))| {
        let path = String::from_utf8_lossy(path);
        format!("the ACLs of {count} znodes, such as {path}, grant permissions only to {obstacle}")
    };
    found.into_iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_acl_id_is_reported_unless_another_has_its_permissions() {
        let sha1 = "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=";
        let sha256 = format!("u:{}=", "A".repeat(43));
        for (entries, expected) in [
            (&[(31, "digest", sha1), (31, "sasl", "hbase")][..], None),
            (&[(1, "world", "anyone"), (2, "ip", "10.0.0.0/8")], None),
            (&[(1, "world", "anyone"), (31, "sasl", "hbase")], Some("--zookeeper-jaas-file")),
            (&[(31, "digest", &sha256)], Some("SHA-256 or SHA3-256")),
            (&[(31, "digest", "u:password")], Some("no password matches")),
            (&[(31, "x509", "CN=ann")], Some("--trusted-ca-file")),
            (&[(31, "key", "a:b")], Some("custom authentication provider")),
            (&[(0, "world", "anyone")], Some("the super user")),
        ] {
            let raw = |&(perms, scheme, id): &(i32, &'static str, &str)| {
                (perms, scheme.into(), id.to_owned().into())
            };
            let acl = crate::import::database::acl_of(&entries.iter().map(raw).collect::<Vec<_>>());
            let warnings =
                warnings([&Record { path: "/a".into(), acl, ..Record::default() }].into_iter());
            assert_eq!(warnings.len(), expected.iter().len(), "{entries:?}: {warnings:?}");
            assert!(
                warnings.iter().zip(expected).all(|(warning, part)| warning.contains(part)),
                "{warnings:?}"
            );
        }
    }
}
