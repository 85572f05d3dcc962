//! Translates the settings of authentication.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::Converter;
use super::addresses::Place;
use crate::digest::DigestAlgorithm;
use crate::jaas::{JaasError, JaasFile};
use crate::site::properties;

/// The authentication providers of ZooKeeper whose schemes need no setting in Tenure.
const PROVIDERS: [&str; 4] = ["SASL", "X509", "Digest", "IP"];

/// The name of the file with the password of the user root.
const ROOT_PASSWORD_FILE: &str = "root.password";

impl Converter<'_> {
    pub(super) fn authentication(&mut self) -> Result<(), String> {
        for (name, class) in self.settings.take_all(|name| name.starts_with("authProvider.")) {
            let package = "org.apache.zookeeper.server.auth";
            if PROVIDERS.iter().any(|it| class == format!("{package}.{it}AuthenticationProvider")) {
                self.out.unnecessary.push(name);
            } else {
                self.lose(&name, "a custom provider would neither admit nor refuse anybody");
            }
        }
        self.jaas()?;
        self.required_schemes();
        self.super_users();
        self.digests()?;
        // Unlike other switches, this one is not on if it is `true`.
        if self.settings.take("skipACL").is_some_and(|value| value == "yes") {
            self.set("zookeeper-skip-acl", "true");
        }
        self.copy("letAnySaslUserDoX", "zookeeper-any-sasl-user");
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
        if let Some(path) = self.settings.take("-Djava.security.krb5.conf") {
            self.note(format!("set KRB5_CONFIG={path} in the member's environment"));
        }
        Ok(())
    }

    fn required_schemes(&mut self) {
        let requires_sasl = self.settings.take_bool("sessionRequireClientSASLAuth");
        let is_enforced = self.settings.take_bool("enforce.auth.enabled");
        let schemes = self.settings.take_text("enforce.auth.schemes");
        match schemes {
            _ if requires_sasl => self.set("zookeeper-require-auth", "sasl"),
            Some(schemes) if is_enforced => self.set("zookeeper-require-auth", schemes),
            None if is_enforced => self.lose("enforce.auth.enabled", "no scheme is listed"),
            Some(_) | None => {}
        }
    }

    fn super_users(&mut self) {
        let mut users = Vec::new();
        for (name, user) in
            self.settings.take_all(|it| it == "superUser" || it.starts_with("superUser."))
        {
            if user.contains(',') {
                // The member's flag would take it for a list.
                self.lose(&name, "this is one name with a comma, which would be no super user");
            } else if !user.is_empty() {
                users.push(user);
            }
        }
        if !users.is_empty() {
            self.set("zookeeper-super-user", users.join(","));
        }
    }

    fn digests(&mut self) -> Result<(), String> {
        let mut algorithm = DigestAlgorithm::default();
        let name = "DigestAuthenticationProvider.digestAlg";
        if let Some(text) = self.settings.take_text(name) {
            algorithm = text.parse().map_err(|why| format!("{name}: {why}"))?;
            self.set("zookeeper-digest-algorithm", text);
        }
        let name = "DigestAuthenticationProvider.superDigest";
        match self.settings.take_text(name) {
            Some(id) if algorithm.fits(&id) => self.set("zookeeper-super-digest", id),
            Some(_) => self.note(format!(
                "{name} is left out: it is not USER:BASE64(HASH(USER:PASSWORD)), so it matches no \
                 client"
            )),
            None => {}
        }
        Ok(())
    }

    fn jaas(&mut self) -> Result<(), String> {
        let section = self.settings.take("sasl.serverconfig");
        let Some(path) = self.settings.take("-Djava.security.auth.login.config") else {
            self.note(
                "no JAAS file was given, so SASL is off. If ZooKeeper has one, pass \
                 -Djava.security.auth.login.config=FILE",
            );
            return Ok(());
        };
        // Java takes a URL too, and after a second equals sign no other file.
        let path = path.trim_start_matches('=').trim_start_matches("file:");
        let path = std::path::absolute(path).map_err(|error| format!("{path}: {error}"))?;
        let at_path = |error: &dyn ToString| format!("{}: {}", path.display(), error.to_string());
        let file = JaasFile::read(&path).map_err(|error| at_path(&error))?;
        let used = RefCell::new(BTreeMap::new());
        let given = self.properties;
        let variable = |name: &str| {
            let value = given.get(name).cloned();
            used.borrow_mut().insert(name.to_owned(), value.clone());
            value
        };
        let name = section.as_deref().unwrap_or("Server");
        let outcome = file.sasl_users(name, variable).and_then(|_| file.keytab(name, variable));
        let mut variables = BTreeMap::new();
        for (name, value) in used.take() {
            self.settings.take(&format!("-D{name}"));
            self.settings.take(name.strip_prefix("zookeeper.").unwrap_or_default());
            let missing = || at_path(&format!("it refers to ${{{name}}}: pass -D{name}=VALUE"));
            variables.insert(name.clone(), value.ok_or_else(missing)?);
        }
        let keytab = match outcome {
            // No login succeeds in ZooKeeper then. A section that it was told of must exist.
            Err(error @ (JaasError::MissingSection(_) | JaasError::NoUsers(_)))
                if section.is_none() || matches!(error, JaasError::NoUsers(_)) =>
            {
                self.note(format!("SASL is off: {}", at_path(&error)));
                return Ok(());
            }
            outcome => outcome.map_err(|error| at_path(&error))?,
        };
        if let Some(keytab) = keytab {
            self.note(format!(
                "install tenure-kerberos, and let the member's user read {}",
                keytab.path.display()
            ));
        } else if self.is_fips() && self.version.has(&[(9, 6)]) {
            self.note(
                "SASL is off, because this release refuses DIGEST-MD5 in FIPS mode. If ZooKeeper \
                 has -Dzookeeper.fips-mode=false, pass that too",
            );
            return Ok(());
        }
        if !variables.is_empty() {
            let text = properties::format(&variables);
            self.add_file("zookeeper-jaas-properties-file", "jaas.properties", text);
        }
        self.set("zookeeper-jaas-file", path.to_string_lossy());
        self.set("zookeeper-jaas-section", name);
        Ok(())
    }

    /// Gives the first voter a generated password for root, without which nobody could save a
    /// snapshot or add a member once a znode is protected. That member enables authentication for
    /// the whole cluster. Each host is converted alone, so the others could not get the same one.
    pub(super) fn root_password(&mut self, place: &Place) -> Result<(), String> {
        let first = place.ensemble.voters().first().copied().unwrap_or(place.id);
        let mut file = ROOT_PASSWORD_FILE.to_owned();
        let advice = if first == place.id {
            let mut random = [0; 16];
            getrandom::fill(&mut random).map_err(|error| format!("no random password: {error}"))?;
            let password = format!("{:032x}\n", u128::from_be_bytes(random));
            self.add_file("root-password-file", ROOT_PASSWORD_FILE, password);
            file = self.target.directory.join(file).to_string_lossy().into_owned();
            "No other server gets this file, so keep a copy".to_owned()
        } else {
            format!("The conversion of server.{first} writes that file")
        };
        self.note(format!(
            "commands at the etcd port, such as `tenure snapshot save` and `tenure member add`, \
             need `--user root --password-file {file}`. {advice}"
        ));
        Ok(())
    }
}
