//! Translates the settings of TLS and of authentication.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;

use super::Converter;
use crate::jaas::JaasFile;
use crate::site::key_store::KeyStore;

/// The authentication providers of ZooKeeper whose schemes need no setting in Tenure.
const PROVIDERS: [&str; 4] = ["SASL", "X509", "Digest", "IP"];

impl Converter<'_> {
    pub(super) fn client_tls(&mut self) -> Result<(), String> {
        let keys = ["client-transport-security.key-file", "client-transport-security.cert-file"];
        self.identity("ssl", "server", keys)?;
        let mode = self.client_auth("ssl");
        if mode != "none" {
            self.authorities("ssl", "server", "client-transport-security.trusted-ca-file")?;
            self.copy("X509AuthenticationProvider.superUser", "zookeeper-x509-super-user");
        }
        self.set("zookeeper-client-auth", mode);
        Ok(())
    }

    pub(super) fn peer_tls(&mut self) -> Result<(), String> {
        let keys = ["peer-transport-security.key-file", "peer-transport-security.cert-file"];
        self.identity("ssl.quorum", "peer", keys)?;
        self.authorities("ssl.quorum", "peer", "peer-transport-security.trusted-ca-file")?;
        if self.client_auth("ssl.quorum") == "need" {
            self.set("peer-transport-security.client-cert-auth", "true");
        }
        Ok(())
    }

    fn client_auth(&mut self, prefix: &str) -> String {
        let mode = self.settings.take(&format!("{prefix}.clientAuth")).filter(|it| !it.is_empty());
        mode.map_or_else(|| "need".to_owned(), |mode| mode.to_ascii_lowercase())
    }

    fn identity(
        &mut self,
        prefix: &str,
        stem: &str,
        keys: [&'static str; 2],
    ) -> Result<(), String> {
        let (key, chain) = self.read_store(&format!("{prefix}.keyStore"), KeyStore::identity)?;
        self.add_file(keys[0], format!("{stem}.key"), key);
        self.add_file(keys[1], format!("{stem}.crt"), chain);
        Ok(())
    }

    fn authorities(&mut self, prefix: &str, stem: &str, key: &'static str) -> Result<(), String> {
        let trusted = self.read_store(&format!("{prefix}.trustStore"), KeyStore::authorities)?;
        self.add_file(key, format!("{stem}-ca.crt"), trusted);
        Ok(())
    }

    fn add_file(&mut self, key: &'static str, name: String, content: String) {
        self.set(key, self.target.directory.join(&name).to_string_lossy());
        self.out.files.push((name, content));
    }

    /// Reads the store whose settings begin with `prefix`, and returns what `select` takes from it.
    fn read_store<T>(
        &mut self,
        prefix: &str,
        select: fn(&KeyStore) -> Result<T, String>,
    ) -> Result<T, String> {
        let mut take = |name| self.settings.take(&format!("{prefix}.{name}"));
        let path = take("location").ok_or_else(|| format!("{prefix}.location is not set"))?;
        let mut password = take("password").unwrap_or_default();
        if let Some(path) = take("passwordPath").filter(|path| !path.is_empty()) {
            let text = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
            text.strip_suffix('\n').unwrap_or(&text).clone_into(&mut password);
        }
        if take("type").is_some_and(|it| it.eq_ignore_ascii_case("BCFKS")) {
            return Err(format!("{path}: convert BCFKS to PKCS#12 with `keytool -importkeystore`"));
        }
        let bytes = fs::read(&path).map_err(|error| error.to_string());
        let store = bytes.and_then(|bytes| KeyStore::parse(&bytes, &password));
        store.and_then(|store| select(&store)).map_err(|why| format!("{prefix}: {path}: {why}"))
    }

    pub(super) fn authentication(&mut self) -> Result<(), String> {
        for (name, class) in self.settings.take_all(|name| name.starts_with("authProvider.")) {
            let package = "org.apache.zookeeper.server.auth";
            if PROVIDERS.iter().any(|it| class == format!("{package}.{it}AuthenticationProvider")) {
                self.out.unnecessary.push(name);
            } else {
                self.out.dropped.push((name, "custom providers are not supported".to_owned()));
            }
        }
        self.jaas()?;
        self.required_schemes();
        let users = self.settings.take_all(|it| it == "superUser" || it.starts_with("superUser."));
        if !users.is_empty() {
            let users: Vec<_> = users.into_iter().map(|(_, user)| user).collect();
            self.set("zookeeper-super-user", users.join(","));
        }
        // Unlike other switches, this one is not on if it is `true`.
        if self.settings.take("skipACL").is_some_and(|value| value == "yes") {
            self.set("zookeeper-skip-acl", "true");
        }
        self.copy("letAnySaslUserDoX", "zookeeper-any-sasl-user");
        self.copy("DigestAuthenticationProvider.digestAlg", "zookeeper-digest-algorithm");
        self.copy("DigestAuthenticationProvider.superDigest", "zookeeper-super-digest");
        for (name, key) in [
            ("kerberos.removeHostFromPrincipal", "zookeeper-kerberos-remove-host"),
            ("kerberos.removeRealmFromPrincipal", "zookeeper-kerberos-remove-realm"),
        ] {
            // Unlike other switches, these are off if they are `True`.
            if self.settings.take(name).is_some_and(|value| value == "true") {
                self.set(key, "true");
            }
        }
        self.copy("security.auth_to_local", "zookeeper-kerberos-auth-to-local");
        Ok(())
    }

    fn required_schemes(&mut self) {
        let requires_sasl = self.settings.take_bool("sessionRequireClientSASLAuth");
        let is_enforced = self.settings.take_bool("enforce.auth.enabled");
        let schemes = self.settings.take("enforce.auth.schemes").filter(|_| is_enforced);
        if let Some(schemes) = requires_sasl.then(|| "sasl".to_owned()).or(schemes) {
            self.set("zookeeper-require-auth", schemes);
        }
    }

    fn jaas(&mut self) -> Result<(), String> {
        let section = self.settings.take("sasl.serverconfig");
        let Some(path) = self.settings.take("-Djava.security.auth.login.config") else {
            let note = "no JAAS file was given, so SASL is off. If ZooKeeper has one, pass \
                        -Djava.security.auth.login.config=FILE";
            self.out.notes.push(note.to_owned());
            return Ok(());
        };
        // Java takes a URL too, and after a second equals sign no other file.
        let path = path.trim_start_matches('=').trim_start_matches("file:");
        let path = std::path::absolute(path).map_err(|error| format!("{path}: {error}"))?;
        let at_path = |error: &dyn ToString| format!("{}: {}", path.display(), error.to_string());
        let text = fs::read_to_string(&path).map_err(|error| at_path(&error))?;
        let file = JaasFile::parse(&text).map_err(|error| at_path(&error))?;
        let variables = RefCell::new(BTreeSet::new());
        let variable = |name: &str| {
            variables.borrow_mut().insert(name.to_owned());
            Some(self.properties.get(name).cloned().unwrap_or_else(|| name.to_owned()))
        };
        let name = section.as_deref().unwrap_or("Server");
        match file.sasl_users(name, variable) {
            // ZooKeeper runs without SASL then, unless it was told the section's name.
            Err(error @ crate::JaasError::MissingSection(_)) if section.is_none() => {
                self.out.notes.push(format!("SASL is off: {}", at_path(&error)));
                return Ok(());
            }
            result => result.map_err(|error| at_path(&error))?,
        };
        if let Some(keytab) = file.keytab(name, variable).map_err(|error| at_path(&error))? {
            self.out.notes.push(format!(
                "install tenure-kerberos, and let the member's user read {}",
                keytab.path.display()
            ));
        }
        for name in variables.into_inner() {
            self.settings.take(&format!("-D{name}"));
            let note = format!("the JAAS file needs `{name}` in the member's environment");
            self.out.notes.push(note);
        }
        self.set("zookeeper-jaas-file", path.to_string_lossy());
        self.set("zookeeper-jaas-section", name);
        Ok(())
    }
}
