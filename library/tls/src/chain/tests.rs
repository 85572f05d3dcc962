//! Tests of accepted and rejected chains. `tests/etcd/test_certificates.py` compares many more
//! with etcd.

use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, date_time_ymd,
};

use super::*;

/// The time of verification, in seconds since 1970: January 2027.
const NOW_S: i64 = 1_800_000_000;

type Change = fn(&mut CertificateParams);

/// Builds a root, an intermediate and a leaf certificate. `changes` modifies the parameters of
/// each.
fn chain(changes: [Change; 3]) -> Vec<Certificate> {
    let mut issuer: Option<Issuer<'_, KeyPair>> = None;
    let mut chain = Vec::new();
    for (name, change) in ["root", "intermediate", "leaf"].into_iter().zip(changes) {
        let mut parameters =
            CertificateParams::new([format!("{name}.example.org")]).expect("a name");
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca =
            if name == "leaf" { IsCa::NoCa } else { IsCa::Ca(BasicConstraints::Unconstrained) };
        change(&mut parameters);
        let key = KeyPair::generate().expect("a key");
        let signed = issuer.map_or_else(
            || parameters.self_signed(&key),
            |issuer| parameters.signed_by(&key, &issuer),
        );
        chain.push(Certificate::parse(signed.expect("a certificate").der()).expect("it is valid"));
        issuer = Some(Issuer::new(parameters, key));
    }
    chain
}

fn verify(
    trusted: &[Certificate],
    intermediates: &[Certificate],
    leaf: &Certificate,
) -> Result<(), String> {
    let [result, strict] = [false, true].map(|is_strict| {
        Search {
            trusted,
            intermediates,
            purpose: Purpose::Client,
            now_s: NOW_S,
            is_strict,
            follows_java: false,
        }
        .verify(leaf)
    });
    assert!(result.is_ok() || strict.is_err(), "strict verification accepts more");
    result
}

#[test]
fn strict_verification_has_no_fallback() {
    let is_accepted = |chain: &[Certificate], trusted: usize| {
        let trusted = &chain[trusted..=trusted];
        let intermediates = &chain[1..2];
        Search {
            trusted,
            intermediates,
            purpose: Purpose::Client,
            now_s: NOW_S,
            is_strict: true,
            follows_java: false,
        }
        .verify(&chain[2])
        .is_ok()
    };
    let usual = chain([|_| (); 3]);
    let ca_as_leaf =
        chain([|_| (), |_| (), |it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)]);
    assert_eq!(
        [is_accepted(&usual, 0), is_accepted(&usual, 2), is_accepted(&ca_as_leaf, 0)],
        [true, false, false]
    );
}

#[test]
fn restrictions_of_every_certificate_in_a_chain_are_enforced() {
    let same: Change = |_| ();
    let expired: Change = |it| it.not_after = date_time_ymd(2020, 1, 1);
    let for_servers: Change =
        |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let constrained: Change = |it| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName("intermediate.example.org".into())];
        it.name_constraints =
            Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    };
    let critical: Change = |it| {
        let mut extension = CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0]);
        extension.set_criticality(true);
        it.custom_extensions.push(extension);
    };
    let requires_policy: Change = |it| {
        it.custom_extensions
            .push(CustomExtension::from_oid_content(&[2, 5, 29, 36], vec![0x30, 3, 0x80, 1, 0]));
    };
    let cases: [([Change; 3], Option<&str>); 15] = [
        ([same, requires_policy, same], Some("policy constraints")),
        ([same, same, same], None),
        ([same, same, |it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)], None),
        ([same, same, expired], Some("has expired")),
        ([expired, same, same], Some("has expired")),
        ([same, |it| it.not_before = date_time_ymd(2030, 1, 1), same], Some("not valid yet")),
        ([same, same, for_servers], Some("lacks clientAuth")),
        ([same, for_servers, same], Some("lacks clientAuth")),
        ([same, |it| it.is_ca = IsCa::ExplicitNoCa, same], Some("is not a CA")),
        ([same, |it| it.is_ca = IsCa::NoCa, same], Some("is not a CA")),
        ([|it| it.is_ca = IsCa::NoCa, same, same], Some("is not a CA")),
        ([same, |it| it.key_usages = vec![KeyUsagePurpose::CrlSign], same], Some("is not a CA")),
        (
            [|it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)), same, same],
            Some("fewer intermediate"),
        ),
        ([constrained, same, same], Some("name constraints")),
        ([same, same, critical], Some("critical extension 1.2.3")),
    ];
    for (number, (changes, expected)) in cases.into_iter().enumerate() {
        let chain = chain(changes);
        match (verify(&chain[..1], &chain[1..2], &chain[2]), expected) {
            (Ok(()), None) => {}
            (Err(why), Some(expected)) if why.contains(expected) => {}
            (result, _) => panic!("case {number}: {result:?}, not {expected:?}"),
        }
    }
}

#[test]
fn chains_link_by_signature_and_any_certificate_can_be_a_trust_anchor() {
    let [one, other] = [(), ()].map(|()| chain([|_| (); 3]));
    let unknown =
        |result: Result<(), String>| result.is_err_and(|why| why.contains("unknown authority"));
    assert!(
        unknown(verify(&other[..1], &one, &one[2])),
        "the root that it brings along does not count"
    );
    assert!(unknown(verify(&one[..1], &other[1..2], &one[2])));
    assert!(unknown(verify(&one[..1], &[], &one[2])));
    assert_eq!(verify(&one[..1], &[other[1].clone(), one[1].clone()], &one[2]), Ok(()));
    assert_eq!(verify(&one[1..2], &[], &one[2]), Ok(()));
    assert_eq!(verify(&one[2..], &[], &one[2]), Ok(()));
    let many = vec![other[1].clone(); 2 * MAX_SIGNATURES];
    assert!(verify(&one[..1], &many, &one[2]).is_err_and(|why| why.contains("too many")));
}

#[test]
fn name_constraint_checks_are_bounded_and_run_after_signature_checks() {
    let chain = chain([
        |_| (),
        |it| {
            let excluded_subtrees =
                (0..501).map(|n| GeneralSubtree::DnsName(format!("x{n}"))).collect();
            it.name_constraints =
                Some(NameConstraints { permitted_subtrees: Vec::new(), excluded_subtrees });
        },
        |it| it.subject_alt_names = vec![it.subject_alt_names[0].clone(); 500],
    ]);
    let same_names = self::chain([|_| (); 3]);
    let search = Search {
        trusted: &same_names[..1],
        intermediates: &chain[1..2],
        purpose: Purpose::Client,
        now_s: NOW_S,
        is_strict: false,
        follows_java: false,
    };
    let mut work = Work::default();
    assert!(
        search.search(&chain[2], &mut work).is_err_and(|why| why.contains("unknown authority"))
    );
    assert_eq!((work.signatures.len(), work.comparisons), (1, 0));
    assert!(
        verify(&chain[..1], &chain[1..2], &chain[2])
            .is_err_and(|why| why.contains("too many names"))
    );
}

#[test]
fn a_ca_may_change_its_key_many_times_under_one_name() {
    let mut issuer: Option<Issuer<'_, KeyPair>> = None;
    let mut chain = Vec::new();
    for name in ["ca"; 9].into_iter().chain(["leaf"]) {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let signed = issuer.map_or_else(
            || parameters.self_signed(&key),
            |issuer| parameters.signed_by(&key, &issuer),
        );
        chain.push(Certificate::parse(signed.expect("a certificate").der()).expect("it is valid"));
        issuer = Some(Issuer::new(parameters, key));
    }
    let search = Search {
        trusted: &chain[..1],
        intermediates: &chain[1..9],
        purpose: Purpose::Client,
        now_s: NOW_S,
        is_strict: false,
        follows_java: false,
    };
    assert_eq!(
        search.issuers_of(&chain[9]).len(),
        1,
        "only the fallback tries several certificates of one name"
    );
    for _ in 0..2 {
        assert_eq!(verify(&chain[..1], &chain[1..9], &chain[9]), Ok(()));
        chain[1..9].reverse();
    }
}

#[test]
fn java_ignores_the_dates_and_usages_of_trusted_certificates_only() {
    let same: Change = |_| ();
    let expired: Change = |it| it.not_after = date_time_ymd(2020, 1, 1);
    let for_servers: Change =
        |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let not_signing: Change = |it| it.key_usages = vec![KeyUsagePurpose::KeyEncipherment];
    // The changes, the position of the trusted certificate, and whether Go and Java accept.
    for (number, (changes, trusted, expected)) in [
        ([expired, same, same], 0, [false, true]),
        ([same, expired, same], 0, [false, false]),
        ([same, same, expired], 0, [false, false]),
        ([same, same, expired], 2, [false, true]),
        ([same, same, for_servers], 0, [false, false]),
        ([same, same, for_servers], 2, [false, true]),
        ([same, for_servers, same], 0, [false, true]),
        ([same, same, not_signing], 0, [true, false]),
    ]
    .into_iter()
    .enumerate()
    {
        let chain = chain(changes);
        let found = [false, true].map(|follows_java| {
            let search = Search {
                trusted: &chain[trusted..=trusted],
                intermediates: &chain[1..2],
                purpose: Purpose::Client,
                now_s: NOW_S,
                is_strict: false,
                follows_java,
            };
            search.verify(&chain[2]).is_ok()
        });
        assert_eq!(found, expected, "case {number}");
    }
}
