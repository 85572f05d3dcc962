//! Fuzzes the verification of certificate chains below a trusted root. Each certificate is edited
//! and then signed again, so that the input reaches the checks that follow signature verification.
#![no_main]

use std::sync::LazyLock;
use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, SigningKey,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use tenure_tls::Verifier;

/// The PKCS #8 prefix of an Ed25519 private key. Ed25519 signatures are deterministic, so an input
/// can be replayed.
const KEY_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// The DER bytes between the signed part of a certificate and its 64-byte signature.
const SIGNATURE_PREFIX: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70\x03\x41\x00";
/// The length of the DER header of a sequence of 256 to 65,535 bytes.
const HEADER_BYTES: usize = 4;

struct Pki {
    /// The signed parts of two intermediates and a leaf, each with the key of its issuer.
    templates: Vec<(Vec<u8>, KeyPair)>,
    forger: KeyPair,
    lenient: Verifier,
    strict: Verifier,
}

fn key(seed: u8) -> KeyPair {
    KeyPair::try_from([KEY_PREFIX, &[seed; 32]].concat()).expect("a key")
}

fn parameters(depth: u8) -> CertificateParams {
    let mut it =
        CertificateParams::new(["a.example.org".to_owned(), "10.0.0.1".to_owned()]).expect("names");
    it.distinguished_name.push(DnType::CommonName, depth.to_string());
    it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    it.use_authority_key_identifier_extension = true;
    if depth < 3 {
        let subnet = GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix([10, 0, 0, 0], 8));
        it.is_ca = IsCa::Ca(BasicConstraints::Constrained(2 - depth));
        it.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        it.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("example.org".to_owned()), subnet],
            excluded_subtrees: vec![GeneralSubtree::DnsName("b.example.org".to_owned())],
        });
    }
    it
}

static PKI: LazyLock<Pki> = LazyLock::new(|| {
    let root = parameters(0).self_signed(&key(0)).expect("a root");
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, tenure_tls::to_pem("CERTIFICATE", root.der())).expect("it is written");
    let verifier = |is_strict| Verifier::from_file(file.path()).expect("a CA").strict(is_strict);
    let template = |depth| {
        let issuer = Issuer::new(parameters(depth - 1), key(depth - 1));
        let der = parameters(depth)
            .signed_by(&key(depth), &issuer)
            .expect("a certificate")
            .der()
            .to_vec();
        (der[HEADER_BYTES..der.len() - SIGNATURE_PREFIX.len() - 64].to_vec(), key(depth - 1))
    };
    Pki {
        templates: (1..=3).map(template).collect(),
        forger: key(9),
        lenient: verifier(false),
        strict: verifier(true),
    }
});

fn sign(signed: &[u8], key: &KeyPair) -> CertificateDer<'static> {
    let body = [signed, SIGNATURE_PREFIX, &key.sign(signed).expect("a signature")].concat();
    [&[0x30, 0x82], &(body.len() as u16).to_be_bytes()[..], &body].concat().into()
}

fuzz_target!(|bytes: &[u8]| {
    let [forged, order, first, second, edits @ ..] = bytes else { return };
    let (first, rest) = edits.split_at(edits.len().min(usize::from(*first)));
    let (second, third) = rest.split_at(rest.len().min(usize::from(*second)));
    // The index of the forged link. With 3 or more, every link is signed by its real issuer.
    let forged = usize::from(forged % 12);
    let mut chain = Vec::new();
    for (link, ((template, issuer), edits)) in
        PKI.templates.iter().zip([first, second, third]).enumerate()
    {
        chain.push(sign(
            &tenure_fuzz::edited(template, edits),
            if link == forged { &PKI.forger } else { issuer },
        ));
    }
    let leaf = chain.pop().expect("there are three");
    chain.rotate_left(usize::from(order % 2));
    if order & 2 != 0 {
        chain.push(leaf.clone());
    }
    let now = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
    let [lenient, strict] =
        [&PKI.lenient, &PKI.strict].map(|it| it.verify_client_cert(&leaf, &chain, now).map(drop));
    assert!(lenient.is_ok() || strict.is_err(), "strict verification accepts more: {lenient:?}");
    assert!(lenient.is_err() || forged >= 3, "link {forged} is forged");
    assert!(
        strict.is_ok() || forged < 3 || !edits.is_empty(),
        "the unedited chain is refused: {strict:?}"
    );
});
