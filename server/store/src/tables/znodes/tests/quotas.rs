//! Tests of who may set a quota, and on which paths.

use super::*;

fn grant(client: &mut Client, path: &'static str, perms: i32) -> Result<(), Code> {
    let acl = Acl::new([AclEntry { perms, ..AclEntry::OPEN }]);
    client.write(Write::One(Op::SetAcl { path: path.into(), acl, version: -1 }))
}

#[test]
fn the_acl_of_zookeeper_guards_the_quotas_until_they_have_their_own() {
    for (own, expected) in [(perms::ALL, Err(Code::NoAuth)), (perms::CREATE | perms::ADMIN, Ok(()))]
    {
        let mut client = Client::new();
        client.create("/zookeeper/quota/a", Kind::Persistent).unwrap();
        grant(&mut client, "/zookeeper/quota", own).unwrap();
        grant(&mut client, "/zookeeper", perms::READ).unwrap();
        assert_eq!(client.create("/zookeeper/quota/b", Kind::Persistent), expected);
        assert_eq!(client.create("/zookeeper/quota/a/b", Kind::Persistent), expected);
        assert_eq!(grant(&mut client, "/zookeeper/quota", perms::CREATE), expected);
    }
}

#[test]
fn a_quota_has_a_bounded_depth_but_counts_deeper_znodes() {
    let mut client = Client::new();
    for path in (1..=70).map(|depth| "/a".repeat(depth)) {
        client.create(&path, Kind::Persistent).unwrap();
        client.create(&format!("/zookeeper/quota{path}"), Kind::Persistent).unwrap();
    }
    for (depth, expected) in [(64, Ok(())), (65, Err(Code::BadArguments))] {
        for name in ["limits", "stats"] {
            let path = format!("/zookeeper/quota{}/zookeeper_{name}", "/a".repeat(depth));
            assert_eq!(client.create(&path, Kind::Persistent), expected);
        }
    }
    client.delete(&"/a".repeat(70));
    let counts: Vec<_> = client.store.tree().quotas().map(|it| it.usage.count).collect();
    assert_eq!(counts, [6]);
}
