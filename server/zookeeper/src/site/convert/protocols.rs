//! Translates the versions and cipher suites of TLS. A member has one choice for all its ports.

use super::Converter;

/// The names of the cipher suites of TLS 1.3.
pub const TLS13_SUITES: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/// The protocols and suites that a port of ZooKeeper accepts, as far as a member supports them.
pub(super) struct Offer {
    tls12: bool,
    tls13: bool,
    /// The suites for TLS 1.2, sorted; `None` for all.
    suites: Option<Vec<String>>,
    /// The suites for TLS 1.3; empty for all.
    tls13_suites: Vec<String>,
    /// The name of the last setting that restricts the port.
    setting: String,
}

/// Whether a member has this suite of TLS 1.2, by Java's name: those with forward secrecy and AEAD.
fn is_supported(suite: &str) -> bool {
    suite.starts_with("TLS_ECDHE_") && (suite.contains("_GCM_") || suite.contains("_CHACHA20_"))
}

impl Converter<'_> {
    /// Takes the settings of the port whose names begin with `prefix`. In the releases before
    /// `first_with_range`, the setting `protocol` is the only version, and not the highest.
    pub(super) fn offer(
        &mut self,
        prefix: &str,
        first_with_range: (u8, u8),
    ) -> Result<Offer, String> {
        let mut offer = Offer {
            tls12: true,
            tls13: true,
            suites: None,
            tls13_suites: Vec::new(),
            setting: String::new(),
        };
        let [protocol, enabled, suites] =
            ["protocol", "enabledProtocols", "ciphersuites"].map(|it| format!("{prefix}.{it}"));
        let chosen = self.settings.take(&protocol);
        let is_newest = chosen.map_or(self.version.has(&[(9, 2)]), |it| it == "TLSv1.3");
        let mut missing = Vec::new();
        if let Some(list) = self.settings.take_text(&enabled) {
            let list: Vec<_> = list.split(',').map(str::trim).collect();
            [offer.tls12, offer.tls13] = ["TLSv1.2", "TLSv1.3"].map(|it| list.contains(&it));
            let older = list.into_iter().filter(|it| !["TLSv1.2", "TLSv1.3"].contains(it));
            missing.extend(older.map(str::to_owned));
            offer.setting = enabled;
        } else if is_newest && !self.version.has(&[first_with_range]) {
            offer.tls12 = false;
            self.note(format!(
                "like this release with {protocol}=TLSv1.3, its default since 3.9.2 if Java has \
                 that version, the member refuses TLS 1.2"
            ));
            offer.setting = protocol;
        } else if !is_newest {
            offer.tls13 = false;
            self.note(format!(
                "like this release with {protocol}=TLSv1.2, its default before 3.9.2, the member \
                 has no TLS 1.3; remove tls-max-version to allow it"
            ));
            offer.setting = protocol;
        }
        if let Some(list) = self.settings.take_text(&suites) {
            let (newer, older): (Vec<_>, Vec<_>) = list
                .split(',')
                .map(|it| it.trim().to_owned())
                .partition(|it| TLS13_SUITES.contains(&&**it));
            let (mut older, others): (Vec<_>, Vec<_>) =
                older.into_iter().partition(|it| is_supported(it));
            older.sort();
            missing.extend(others);
            offer.tls12 &= !older.is_empty();
            offer.tls13 &= !newer.is_empty();
            offer.tls13_suites = newer;
            offer.suites = Some(older);
            offer.setting = suites;
        } else if offer.tls13 && !self.version.has(&[(9, 2)]) {
            offer.tls13 = false;
            self.note(format!(
                "like this release without {suites}, whose default suites are all for TLS 1.2, the \
                 member has no TLS 1.3; remove tls-max-version to allow it"
            ));
        }
        if !offer.tls12 && !offer.tls13 {
            return Err(format!(
                "{} allows nothing that a member has: TLS 1.3, or TLS 1.2 with ECDHE and GCM or \
                 ChaCha20",
                offer.setting
            ));
        }
        if !missing.is_empty() {
            self.note(format!("{prefix}: a member does not offer {}", missing.join(", ")));
        }
        Ok(offer)
    }

    /// Sets the clients' offer for the whole member, or else that of the peers.
    pub(super) fn set_offer(&mut self, clients: Option<&Offer>, peers: Option<&Offer>) {
        let Some(offer) = clients.or(peers) else { return };
        let is_stricter = |peers: &&Offer| {
            let has_all = |theirs: &Vec<String>| {
                offer.suites.as_ref().is_some_and(|ours| ours.iter().all(|it| theirs.contains(it)))
            };
            offer.tls12 && !(peers.tls12 && peers.suites.as_ref().is_none_or(has_all))
        };
        if let Some(peers) = peers.filter(is_stricter) {
            let consequence = "the peer port would have the versions and suites of the client port";
            self.lose(&peers.setting, consequence);
        }
        if !offer.tls13 {
            self.set("tls-max-version", "TLS1.2");
        } else if !offer.tls13_suites.is_empty() {
            self.set("tls13-cipher-suites", offer.tls13_suites.join(","));
        }
        if !offer.tls12 {
            self.set("tls-min-version", "TLS1.3");
        } else if let Some(suites) = &offer.suites {
            self.set("cipher-suites", suites.join(","));
        }
    }
}
