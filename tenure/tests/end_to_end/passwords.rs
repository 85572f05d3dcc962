//! Setting passwords: in plain text, as a hash, or not at all.

use tenure_api::ApiError;
use tenure_api::pb::authpb::UserAddOptions;
use tenure_api::pb::etcdserverpb as pb;

use crate::cluster::Cluster;
use crate::users::{auth, enable, refused, sign_in, with};

/// A bcrypt hash of the password `secret`, in base64.
const HASHED: &str =
    "JDJhJDA0JDhoaDVZVDNENVJnczFMZG9DLjhlOXVNeG5oSUxnMkdqaVFNYk1QcWZzTUR1cEJnc3FremIy";

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_given_hash_is_used_and_a_missing_password_is_not_an_empty_one() {
    let cluster = Cluster::in_process(1, |_| ()).await;
    let port = cluster.members[0].client_port;
    enable(port).await;
    let root = sign_in(port, "root", "root's").await.expect("a token");
    for (name, hashed_password) in [("with-hash", HASHED), ("with-nothing", "")] {
        let add = pb::AuthUserAddRequest {
            name: name.into(),
            hashed_password: hashed_password.into(),
            ..pb::AuthUserAddRequest::default()
        };
        auth(port).user_add(with(&root, add)).await.expect("a user");
        let change = pb::AuthUserChangePasswordRequest {
            name: "ann".into(),
            password: String::new(),
            hashed_password: hashed_password.into(),
        };
        auth(port).user_change_password(with(&root, change)).await.expect("a change");
        for user in [name, "ann"] {
            assert_eq!(
                refused(sign_in(port, user, "").await),
                ApiError::AuthFailed,
                "{name}: {user}"
            );
            assert_eq!(
                sign_in(port, user, "secret").await.is_ok(),
                hashed_password == HASHED,
                "{name}: {user}"
            );
        }
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_user_without_a_password_never_gets_one() {
    let cluster = Cluster::in_process(1, |_| ()).await;
    let port = cluster.members[0].client_port;
    let options = Some(UserAddOptions { no_password: true });
    let add =
        pb::AuthUserAddRequest { name: "bob".into(), options, ..pb::AuthUserAddRequest::default() };
    auth(port).user_add(add).await.expect("a user");
    let change = pb::AuthUserChangePasswordRequest {
        name: "bob".into(),
        password: "secret".into(),
        hashed_password: String::new(),
    };
    auth(port).user_change_password(change).await.expect("etcd accepts it too");
    enable(port).await;
    let error = sign_in(port, "bob", "secret").await.expect_err("he has none");
    assert!(error.message().contains("no password user"), "{error}");
}
