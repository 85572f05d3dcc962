//! Tests that JWTs are compatible with etcd's, for each kind of key, and that invalid tokens and
//! keys are rejected.

use super::*;

/// Returns the test vectors, each of which is a signing method, the name of a key, and a token that
/// etcd has signed with that key.
fn etcds_tokens() -> Vec<[&'static str; 3]> {
    let lines = include_str!("../../../tests/jwt/etcds_tokens").lines().skip(1);
    let words = lines.map(|line| line.split(' ').collect::<Vec<_>>());
    words.map(|words| words.try_into().expect("three words")).collect()
}

/// Creates a `Jwt` from key files in `tests/jwt`, which are named without `.pem`.
fn jwt(method: &str, private_key: Option<&str>, public_key: Option<&str>) -> Result<Jwt, TlsError> {
    let method = SignMethod::from_name(method).expect("it is supported");
    let file = |name| format!("{}/tests/jwt/{name}.pem", env!("CARGO_MANIFEST_DIR")).into();
    let private_key = private_key.map(file);
    let public_key = public_key.map(file);
    Jwt::new(&JwtSettings { method, public_key, private_key, ttl: Duration::from_mins(5) })
}

#[test]
fn etcd_and_tenure_sign_the_same_tokens_and_accept_each_others() {
    for [method, key, token] in etcds_tokens() {
        let signer = jwt(method, Some(key), None).expect(method);
        let found = signer.check(token).unwrap_or_else(|| panic!("{method}: etcd's token"));
        assert_eq!((found.name.as_str(), found.revision), ("root", 4), "{method}");
        let claims = json!({ "exp": found.valid_s.end as u64, "revision": 4, "username": "root" });
        let ours = signer.sign_claims(&claims).expect("it has the private key");
        let is_random = ["PS384", "ES256", "ES384"].contains(&method);
        assert!(ours == token || is_random, "{method}: {ours}");
        assert_eq!(signer.read(&ours), Some(found.clone()), "{method}");
        let public = format!("{key}.pub");
        if let Ok(checker) = jwt(method, None, Some(&public)) {
            assert_eq!(checker.check(&ours), Some(found), "{method}");
            assert_eq!(checker.sign("root", 4), None, "{method}: the public key does not sign");
            assert!(jwt(method, Some(key), Some(&public)).is_ok(), "{method}: they are a pair");
        } else {
            assert_eq!(method, "HS512", "a secret has no public half");
        }
    }
    let checker = jwt("ES256", None, Some("p256.crt")).expect("the key of a certificate");
    let signer = jwt("ES256", Some("p256"), None).expect("a key");
    assert!(checker.check(&signer.sign("ann", 7).expect("a token")).is_some());
}

#[test]
fn a_token_with_a_wrong_method_key_or_claims_is_rejected() {
    let signer = jwt("RS256", Some("rsa"), None).expect("a key");
    for (method, key) in
        [("HS256", "secret"), ("ES256", "p256"), ("RS384", "rsa"), ("PS256", "rsa")]
    {
        let other = jwt(method, Some(key), None).expect(method);
        assert_eq!(signer.check(&other.sign("root", 4).expect("a token")), None, "{method}");
    }
    let token = signer.sign("root", 4).expect("a token");
    for part in ["", ".", "..", &token[1..], &token[..token.len() - 1]] {
        assert_eq!(signer.check(part), None, "{part}");
    }

    let now_s = since_1970().as_secs();
    for (claims, is_valid) in [
        (json!({ "username": "ann", "revision": 4 }), true),
        (json!({ "username": "ann", "revision": 4, "exp": 0 }), true),
        (json!({ "username": "ann", "revision": 4, "exp": now_s + 99, "nbf": now_s - 1 }), true),
        (json!({ "username": "ann", "revision": 4, "exp": now_s }), false),
        (json!({ "username": "ann", "revision": 4, "exp": "never" }), false),
        (json!({ "username": "ann", "revision": 4, "nbf": now_s + 99 }), false),
        (json!({ "username": "ann" }), false),
        (json!({ "revision": 4 }), false),
        (json!([]), false),
    ] {
        let token = signer.sign_claims(&claims).expect("a token");
        assert_eq!(signer.check(&token).is_some(), is_valid, "{claims}");
        assert_eq!(signer.check(&token).is_some(), is_valid, "{claims}, once more");
    }
}

#[test]
fn keys_that_do_not_fit_are_refused_at_the_start() {
    assert!(SignMethod::from_name("none").is_none() && SignMethod::from_name("rs256").is_none());
    for (method, private, public, why) in [
        ("RS256", None, None, "missing"),
        ("HS256", None, Some("secret"), "missing"),
        ("RS256", Some("rsa"), Some("p256.pub"), "sign-method"),
        ("ES256", Some("p384"), None, "sign-method"),
        ("ES384", None, Some("p256.crt"), "sign-method"),
        ("EdDSA", Some("rsa"), None, "sign-method"),
        ("RS256", Some("rsa.pub"), None, "rsa.pub.pem"),
        ("RS256", Some("nothing"), None, "nothing.pem"),
        ("ES256", Some("p256"), Some("secret"), "secret.pem"),
        ("ES256", Some("p256"), Some("another.pub"), "don't match"),
    ] {
        let Err(error) = jwt(method, private, public) else { panic!("{method}: {why}") };
        assert!(error.to_string().contains(why), "{method}: {error}");
    }
}
