//! Translates the key stores and trust stores, and checks them by the member's own rules.
//!
//! | connection | its key store | its trust store |
//! |---|---|---|
//! | accepted | `keyStore` | `server.trustStore`, or else `trustStore` |
//! | outgoing | `client.keyStore`, or else `keyStore` | `trustStore` |

use std::fs;

use tenure_net::tls::{Certificate, Verifier, pem_blocks, to_pem};

use super::Converter;
use crate::options::{ClientAuth, x509_subject};
use crate::site::key_store::KeyStore;

/// The key of the configuration file that names a file, and the name of that file.
type Slot = (&'static str, &'static str);

const SERVER: [Slot; 2] = [
    ("client-transport-security.key-file", "server.key"),
    ("client-transport-security.cert-file", "server.crt"),
];
const PEER: [Slot; 2] = [
    ("peer-transport-security.key-file", "peer.key"),
    ("peer-transport-security.cert-file", "peer.crt"),
];
const PEER_CLIENT: [Slot; 2] = [
    ("peer-transport-security.client-key-file", "peer-client.key"),
    ("peer-transport-security.client-cert-file", "peer-client.crt"),
];
const SERVER_CA: Slot = ("client-transport-security.trusted-ca-file", "server-ca.crt");
const PEER_CA: Slot = ("peer-transport-security.trusted-ca-file", "peer-ca.crt");
const PEER_CLIENT_CA: Slot = ("peer-client-trusted-ca-file", "peer-client-ca.crt");

/// Returns the verifier with which a member would judge `chain`. A self-signed certificate needs to
/// be only in the trust stores of the other servers.
fn verifier(trusted: &[Certificate], chain: &[Certificate]) -> Verifier {
    let own = chain.first().filter(|it| it.is_self_issued());
    let trusted = trusted.iter().chain(own).cloned().collect();
    Verifier::from_certificates(trusted).strict(false).java_rules(true)
}

impl Converter<'_> {
    /// Translates the settings of TLS. `peer_host` is this member's, if the peers use TLS.
    pub(super) fn tls(&mut self, for_clients: bool, peer_host: Option<&str>) -> Result<(), String> {
        let mut offers = [None, None];
        let mut client_authorities = Vec::new();
        if for_clients {
            client_authorities = self.client_tls()?;
            offers[0] = Some(self.offer("ssl", (9, 6))?);
        } else {
            self.skip(|name| name.starts_with("ssl.") && !name.starts_with("ssl.quorum."));
        }
        if let Some(host) = peer_host {
            self.peer_tls(host, &client_authorities)?;
            offers[1] = Some(self.offer("ssl.quorum", (9, 2))?);
        } else {
            self.skip(|name| name.starts_with("ssl.quorum."));
        }
        self.set_offer(offers[0].as_ref(), offers[1].as_ref());
        if for_clients || peer_host.is_some() {
            self.set("java-certificate-rules", "true");
        }
        Ok(())
    }

    /// Returns the certificates that are trusted for clients.
    fn client_tls(&mut self) -> Result<Vec<Certificate>, String> {
        self.identity("ssl.keyStore", SERVER)?;
        if self.settings.take("ssl.authProvider").is_some_and(|scheme| scheme != "x509") {
            self.lose("ssl.authProvider", "a client's id would be its certificate's subject");
        }
        let verifies_hosts = self.settings.take_switch("ssl.hostnameVerification").unwrap_or(true);
        if self.settings.take_bool("ssl.clientHostnameVerification") && verifies_hosts {
            let consequence = "a client's certificate would be admitted from any address";
            self.lose("ssl.clientHostnameVerification", consequence);
        }
        let store = ["ssl.server.trustStore", "ssl.trustStore"].into_iter().find(|it| self.has(it));
        let mode = self.client_auth("ssl")?;
        // Without a trust store, ZooKeeper serves only the clients that present no certificate. The
        // member asks for none, so no client gets more rights than those.
        if mode == ClientAuth::None || mode == ClientAuth::Want && store.is_none() {
            self.set("zookeeper-client-auth", "none");
            return Ok(Vec::new());
        }
        self.set("zookeeper-client-auth", if mode == ClientAuth::Want { "want" } else { "need" });
        let trusted = self.authorities(store.unwrap_or("ssl.trustStore"), SERVER_CA)?;
        let name = "X509AuthenticationProvider.superUser";
        match self.settings.take_text(name).map(|subject| x509_subject(&subject)) {
            Some(Ok(subject)) => self.set("zookeeper-x509-super-user", subject),
            Some(Err(why)) => self.lose(name, format!("there would be no such super user: {why}")),
            None => {}
        }
        self.note(
            "unlike Java, a member refuses a client's certificate that is signed with SHA-1, or \
             has an RSA key of fewer than 2048 bits. ZooKeeper's stores do not show those that a \
             CA has issued, so try each kind of client before the cutover",
        );
        Ok(trusted)
    }

    fn peer_tls(&mut self, host: &str, client_authorities: &[Certificate]) -> Result<(), String> {
        let mut store = "ssl.quorum.keyStore";
        let mut chain = self.identity(store, PEER)?;
        let mut trusted = self.authorities("ssl.quorum.trustStore", PEER_CA)?;
        let outcome = verifier(&trusted, &chain).check_server(&chain);
        self.check_own(store, outcome);
        let verifies_hosts = self.peer_host_rules();
        match self.client_auth("ssl.quorum")? {
            ClientAuth::None => {
                self.set("peer-client-auth", "none");
                return Ok(());
            }
            ClientAuth::Want => self.set("peer-client-auth", "want"),
            ClientAuth::Need => self.set("peer-transport-security.client-cert-auth", "true"),
        }
        if self.has("ssl.quorum.client.keyStore") {
            store = "ssl.quorum.client.keyStore";
            chain = self.identity(store, PEER_CLIENT)?;
        }
        let mut all = trusted.clone();
        if self.has("ssl.quorum.server.trustStore") {
            trusted = self.authorities("ssl.quorum.server.trustStore", PEER_CLIENT_CA)?;
            all.extend(trusted.iter().cloned());
        }
        let outcome = verifier(&trusted, &chain).check_client(&chain);
        self.check_own(store, outcome);
        // ZooKeeper lacks this protection. It is kept where the members' certificates pass it.
        let is_shared =
            all.iter().any(|ca| client_authorities.iter().any(|it| it.is_related_to(ca)));
        if is_shared && !(verifies_hosts && chain.first().is_some_and(|it| it.is_for(host))) {
            self.set("peer-skip-member-verification", "true");
            self.note(
                "as in ZooKeeper, the peer port trusts the CA of the clients' certificates; list \
                 the members' names in --peer-cert-allowed-cn",
            );
        }
        Ok(())
    }

    /// Records a loss if members with the same trust store would refuse this one.
    fn check_own(&mut self, store: &str, outcome: Result<(), String>) {
        if let Err(why) = outcome {
            let consequence = format!("the other members would refuse this one: {why}");
            self.lose(&format!("{store}.location"), consequence);
        }
    }

    /// Translates the verification of the peers' hosts. Returns whether both directions have it.
    fn peer_host_rules(&mut self) -> bool {
        let version = self.version;
        let is_fips = self.is_fips();
        let mut switch = |name, default| self.settings.take_switch(name).unwrap_or(default);
        let looks_up = switch("ssl.quorum.allowReverseDnsLookup", !version.has(&[(10, 0)]));
        let verifies_clients = switch("ssl.quorum.clientHostnameVerification", true);
        // These releases verify no host of a peer in FIPS mode.
        let is_forgotten = is_fips && version.has(&[(9, 0)]) && !version.has(&[(9, 6)]);
        let verifies = switch("ssl.quorum.hostnameVerification", true) && !is_forgotten;
        let rules = match (verifies, looks_up && !is_fips) {
            (false, _) => "none",
            (true, false) => "zookeeper",
            (true, true) => "zookeeper-reverse-dns",
        };
        self.set("peer-host-verification", rules);
        if !verifies_clients {
            self.set("peer-transport-security.skip-client-san-verification", "true");
        }
        verifies && verifies_clients
    }

    fn client_auth(&mut self, prefix: &str) -> Result<ClientAuth, String> {
        let name = format!("{prefix}.clientAuth");
        let mode = self.settings.take_text(&name).map_or(Ok(ClientAuth::Need), |it| it.parse());
        mode.map_err(|why| format!("{name}: {why}"))
    }

    fn has(&self, store: &str) -> bool {
        self.settings.get(&format!("{store}.location")).is_some_and(|path| !path.is_empty())
    }

    /// Converts a key store, and returns its chain of certificates.
    fn identity(&mut self, store: &str, slots: [Slot; 2]) -> Result<Vec<Certificate>, String> {
        let (key, chain) = self.read_store(store, KeyStore::identity)?;
        let parsed = pem_blocks(&chain).into_iter().map(|it| Certificate::parse(&it.contents));
        let parsed = parsed.collect::<Result<_, _>>().map_err(|why| format!("{store}: {why}"))?;
        for ((config_key, name), content) in slots.into_iter().zip([key, chain]) {
            self.add_file(config_key, name, content);
        }
        Ok(parsed)
    }

    /// Converts a trust store, and returns its certificates. An unusable one is a loss.
    fn authorities(&mut self, store: &str, (key, name): Slot) -> Result<Vec<Certificate>, String> {
        let (all, is_pem) = self.read_store(store, KeyStore::authorities)?;
        // Older releases keep only the last certificate of each subject in a PEM file.
        let keeps_namesakes = !is_pem || self.version.has(&[(9, 6)]);
        let subject = |it: &Certificate| it.distinguished_name().to_lowercase();
        let mut kept: Vec<(Certificate, String)> = Vec::new();
        let setting = format!("{store}.location");
        for (block, number) in pem_blocks(&all).into_iter().zip(1..) {
            let parsed = Certificate::parse(&block.contents);
            if let Ok(later) = &parsed {
                kept.retain(|(it, _)| keeps_namesakes || subject(it) != subject(later));
            }
            match parsed.and_then(|it| it.check_key().map(|()| it)) {
                Ok(it) => kept.push((it, to_pem(&block.label, &block.contents))),
                Err(why) => {
                    self.lose(&setting, format!("entry {number} would not be trusted: {why}"));
                }
            }
        }
        let (trusted, text): (Vec<_>, String) = kept.into_iter().unzip();
        self.add_file(key, name, text);
        Ok(trusted)
    }

    /// Reads the store whose settings begin with `store`, and returns what `select` takes from it.
    fn read_store<T>(
        &mut self,
        store: &str,
        select: fn(&[u8], &str) -> Result<T, String>,
    ) -> Result<T, String> {
        let mut take = |name| self.settings.take_text(&format!("{store}.{name}"));
        let path = take("location").ok_or_else(|| format!("{store}.location is not set"))?;
        let mut password = take("password").unwrap_or_default();
        if let Some(path) = take("passwordPath") {
            let text = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
            text.strip_suffix('\n').unwrap_or(&text).clone_into(&mut password);
        }
        if take("type").is_some_and(|it| it.eq_ignore_ascii_case("BCFKS")) {
            return Err(format!("{path}: convert BCFKS to PKCS#12 with `keytool -importkeystore`"));
        }
        let bytes = fs::read(&path).map_err(|error| error.to_string());
        bytes.and_then(|it| select(&it, &password)).map_err(|why| format!("{store}: {path}: {why}"))
    }
}
