//! JAAS login configuration files, in which ZooKeeper finds its SASL users.
//!
//! The grammar is that of `javax.security.auth.login.Configuration`. A password must never get
//! another meaning than in Java, so a file is either read as Java reads it, or refused.
//! `tests/jaas.rs` compares the two parsers on generated files.

mod tokens;

use std::collections::BTreeMap;
use std::path::Path;
use std::{fmt, fs};

use self::tokens::{Token, Tokens};
use crate::kerberos::Keytab;

const CONTROL_FLAGS: [&str; 4] = ["REQUIRED", "REQUISITE", "SUFFICIENT", "OPTIONAL"];

#[derive(Clone, Default)]
struct Section {
    /// The options by name. An option overrides the earlier ones of the same name, also those of
    /// other login modules.
    options: BTreeMap<String, String>,
    has_kerberos_module: bool,
}

/// The reason why a JAAS file cannot be used. The messages contain no passwords.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JaasError {
    /// The file violates the grammar.
    #[error("line {line}: expected {expected}")]
    Syntax {
        /// The number of the line, counted from 1.
        line: usize,
        /// A description of the missing token.
        expected: &'static str,
    },
    /// Two sections have this name.
    #[error("the section `{0}` appears twice")]
    RepeatedSection(String),
    /// No section has this name.
    #[error("there is no section `{0}`; --zookeeper-jaas-section names another one")]
    MissingSection(String),
    /// The section of this name has neither users nor Kerberos.
    #[error("the section `{0}` has no option user_NAME=\"password\", and no Krb5LoginModule")]
    NoUsers(String),
    /// A `Krb5LoginModule` lacks this option, or the option has a variable that is not set.
    #[error("Krb5LoginModule needs the option {0}, and an environment variable for each ${{NAME}}")]
    KerberosOption(&'static str),
    /// The password of this user has a `${NAME}` whose variable is not set.
    #[error(
        "the password of `{0}` refers to a system property of Java as ${{NAME}}: set the \
         environment variable NAME to its value"
    )]
    UnsetVariable(String),
    /// The password of this user consists only of variables that are empty.
    #[error("the variables in the password of `{0}` are empty")]
    EmptyVariables(String),
    /// The name or the password of this user has bytes that are not UTF-8.
    #[error("the name or the password of `{0}` is not UTF-8")]
    Encoding(String),
}

/// A parsed JAAS file. Its `Debug` output has only the names of the sections.
#[derive(Clone)]
pub struct JaasFile {
    sections: BTreeMap<String, Section>,
}

impl fmt::Debug for JaasFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.sections.keys()).finish()
    }
}

impl JaasFile {
    /// Reads a JAAS file. As in Java, its comments need not be UTF-8.
    ///
    /// # Errors
    ///
    /// Fails with a human-readable message if the file cannot be read or parsed.
    pub fn read(path: &Path) -> Result<JaasFile, String> {
        let bytes = fs::read(path).map_err(|error| error.to_string())?;
        JaasFile::parse(&String::from_utf8_lossy(&bytes)).map_err(|error| error.to_string())
    }

    /// Parses the text of a JAAS file.
    ///
    /// # Errors
    ///
    /// Fails with [`JaasError::Syntax`] or [`JaasError::RepeatedSection`].
    pub fn parse(text: &str) -> Result<JaasFile, JaasError> {
        let mut parser = Parser { tokens: Tokens::new(text) };
        let mut sections = BTreeMap::new();
        loop {
            let name = match parser.tokens.read() {
                Token::End => return Ok(JaasFile { sections }),
                Token::Text(name) | Token::SingleQuoted(name) => name,
                Token::Other(_) => return Err(parser.expected("the name of a section")),
            };
            if sections.insert(name.clone(), parser.section()?).is_some() {
                return Err(JaasError::RepeatedSection(name));
            }
        }
    }

    /// Returns the passwords by user name: the options `user_NAME="password"` of `section`.
    ///
    /// Java replaces `${NAME}` in a password with a system property. Here, `variable` returns the
    /// value for NAME. Variables in other options and sections need not be set.
    ///
    /// # Errors
    ///
    /// Fails if the section is missing or has neither users nor Kerberos, or if a password's
    /// variables are not set.
    pub fn sasl_users(
        &self,
        section: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<BTreeMap<String, String>, JaasError> {
        let Section { options, has_kerberos_module } = self.section(section)?;
        let mut users = BTreeMap::new();
        // ZooKeeper then offers only Kerberos, so a password that was left behind must not work.
        if *has_kerberos_module {
            return Ok(users);
        }
        for (option, template) in options {
            let Some(user) = option.strip_prefix("user_") else { continue };
            // Java replaces such bytes too, but not always with as many characters.
            if [user, template].iter().any(|it| it.contains(char::REPLACEMENT_CHARACTER)) {
                return Err(JaasError::Encoding(user.to_owned()));
            }
            let password = expand(template, &variable)
                .ok_or_else(|| JaasError::UnsetVariable(user.to_owned()))?;
            if password.is_empty() && !template.is_empty() {
                return Err(JaasError::EmptyVariables(user.to_owned()));
            }
            users.insert(user.to_owned(), password);
        }
        if users.is_empty() {
            return Err(JaasError::NoUsers(section.to_owned()));
        }
        Ok(users)
    }

    /// Returns the keytab and the principal of the `Krb5LoginModule` in `section`, if it has one.
    /// `variable` is used as in [`JaasFile::sasl_users`].
    ///
    /// # Errors
    ///
    /// Fails if the section is missing, or the module lacks `keyTab` or `principal`.
    pub fn keytab(
        &self,
        section: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Keytab>, JaasError> {
        let Section { options, has_kerberos_module: true } = self.section(section)? else {
            return Ok(None);
        };
        let option = |name| {
            let value = options.get(name).and_then(|template| expand(template, &variable));
            value.ok_or(JaasError::KerberosOption(name))
        };
        let path = option("keyTab")?;
        let path = ["file:", "FILE:"].iter().find_map(|it| path.strip_prefix(it)).unwrap_or(&path);
        Ok(Some(Keytab { path: path.into(), principal: option("principal")? }))
    }

    fn section(&self, name: &str) -> Result<&Section, JaasError> {
        self.sections.get(name).ok_or_else(|| JaasError::MissingSection(name.to_owned()))
    }
}

/// Replaces each `${NAME}` in `template` with its value. Returns `None` if a variable is not set.
///
/// As in Java, `${/}` is a slash, and `${{…}}` and an unterminated `${` stay as they are.
fn expand(template: &str, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let mut expanded = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("${") {
        let is_literal = after.starts_with('{');
        let Some((name, after)) = after.split_once(if is_literal { "}}" } else { "}" }) else {
            break;
        };
        if is_literal {
            expanded.push_str(&rest[..rest.len() - after.len()]);
        } else {
            expanded.push_str(before);
            expanded.push_str(&if name == "/" { name.to_owned() } else { variable(name)? });
        }
        rest = after;
    }
    Some(expanded + rest)
}

struct Parser<'a> {
    tokens: Tokens<'a>,
}

impl Parser<'_> {
    /// Parses the part of a section after its name: `{ MODULE FLAG NAME=VALUE …; … };`.
    fn section(&mut self) -> Result<Section, JaasError> {
        let mut section = Section::default();
        self.sign('{', "`{`")?;
        while let Some(module) = self.text_until('}', "a login module or `}`")? {
            section.has_kerberos_module |= module.ends_with(".Krb5LoginModule");
            let is_flag = |word: &str| CONTROL_FLAGS.contains(&word.to_uppercase().as_str());
            if !matches!(self.tokens.read(), Token::Text(word) if is_flag(&word)) {
                return Err(self.expected("required, requisite, sufficient or optional"));
            }
            while let Some(name) = self.text_until(';', "an option or `;`")? {
                self.sign('=', "`=`")?;
                let Token::Text(value) = self.tokens.read() else {
                    return Err(self.expected("a value in double quotes"));
                };
                section.options.insert(name, value);
            }
        }
        self.sign(';', "`;` after `}`")?;
        Ok(section)
    }

    /// Reads a word or a string, or returns `None` after reading the character `end`.
    fn text_until(&mut self, end: char, what: &'static str) -> Result<Option<String>, JaasError> {
        match self.tokens.read() {
            Token::Text(text) => Ok(Some(text)),
            Token::Other(sign) if sign == end => Ok(None),
            _ => Err(self.expected(what)),
        }
    }

    fn sign(&mut self, sign: char, what: &'static str) -> Result<(), JaasError> {
        if self.tokens.read() == Token::Other(sign) { Ok(()) } else { Err(self.expected(what)) }
    }

    fn expected(&self, expected: &'static str) -> JaasError {
        JaasError::Syntax { line: self.tokens.line(), expected }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(text: &str) -> Result<BTreeMap<String, String>, JaasError> {
        let variable = |name: &str| match name {
            "kafka.password" => Some("secret".to_owned()),
            "empty" => Some(String::new()),
            _ => None,
        };
        JaasFile::parse(text)?.sasl_users("Server", variable)
    }

    fn password(value: &str) -> Result<String, JaasError> {
        let users = users(&format!("Server {{ x.Module required user_ann={value}; }};"))?;
        Ok(users["ann"].clone())
    }

    #[test]
    fn users_are_read_from_the_named_section_only() {
        let text = r#"QuorumServer { x.DigestLoginModule required user_peer="a"; };
            Server { x.DigestLoginModule required
                // user_former="b"
                /* user_other="c" */ user_ann = "d;}\"//" user_bob=e; };
            Client { x.Krb5LoginModule required keyTab="${user.home}/f" user_late="g"; };"#;
        let expected = [("ann", "d;}\"//"), ("bob", "e")]
            .map(|(name, password)| (name.to_owned(), password.to_owned()));
        assert_eq!(users(text), Ok(expected.into()));
    }

    #[test]
    fn a_variable_is_never_taken_for_the_password() {
        assert_eq!(password(r#""a${kafka.password}${/}b""#), Ok("asecret/b".to_owned()));
        assert_eq!(password(r#""${unset}""#), Err(JaasError::UnsetVariable("ann".to_owned())));
        assert_eq!(password(r#""${empty}""#), Err(JaasError::EmptyVariables("ann".to_owned())));
    }

    #[test]
    fn kerberos_needs_a_keytab_and_a_principal() {
        let keytab = |options: &str| {
            let file = JaasFile::parse(&format!("S {{ x.Krb5LoginModule required {options}; }};"))?;
            file.keytab("S", |name| (name == "host").then(|| "zk1".to_owned()))
        };
        let expected = Keytab { path: "/k".into(), principal: "zookeeper/zk1".to_owned() };
        assert_eq!(keytab(r#"keyTab="file:/k" principal="zookeeper/${host}""#), Ok(Some(expected)));
        assert_eq!(keytab(r#"keyTab="/k""#), Err(JaasError::KerberosOption("principal")));
        assert_eq!(
            keytab(r#"keyTab="${x}" principal=a"#),
            Err(JaasError::KerberosOption("keyTab"))
        );
    }

    #[test]
    fn escapes_and_comments_end_a_password_as_in_java() {
        assert_eq!(password(r#""a\tb\101\477\q""#), Ok("a\tbA'7q".to_owned()));
        assert_eq!(password("abc/def\n"), Ok("abc".to_owned()));
    }

    #[test]
    fn an_error_says_what_is_missing() {
        for (text, message) in [
            ("", "there is no section `Server`"),
            ("Server { x.LdapLoginModule required debug=true; };", "has no option user_NAME"),
            ("Server {\n x required user_a=123; };", "line 2: expected a value in double quotes"),
            ("Server { x required user_a='b'; };", "line 1: expected a value in double quotes"),
            ("Server { x required user_a=\"b\"\n\n};", "line 3: expected an option or `;`"),
            ("Server { x user_a=b; };", "line 1: expected required, requisite"),
            ("Server { x required user_a=b; }", "line 1: expected `;` after `}`"),
            ("Server { }; Server { };", "the section `Server` appears twice"),
        ] {
            let error = users(text).expect_err(text).to_string();
            assert!(error.contains(message), "{text}: {error}");
        }
    }
}
