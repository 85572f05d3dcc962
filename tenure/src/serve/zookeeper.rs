//! The flags of `serve` that configure the ZooKeeper front end.

use std::collections::BTreeMap;

use clap::Args;
use tenure_zookeeper::{
    Address, ClientAuth, JaasError, JaasFile, Kerberos, NameRules, Options, Scheme, ShortNames,
};

/// The flags of `serve` that configure the ZooKeeper front end.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "ZooKeeper")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(super) struct ZooKeeperArguments {
    /// Where to listen for ZooKeeper's clients, separated by commas: tcp://HOST:PORT, or
    /// tls://HOST:PORT with the certificates of the client port. An address that is listed with
    /// both schemes serves both, as client.portUnification [default: none]
    #[arg(
        long,
        value_name = "URLS",
        default_value = "",
        hide_default_value = true,
        value_parser = addresses
    )]
    pub(super) listen_zookeeper_urls: Addresses,
    /// Where to serve the read-only commands of ZooKeeper's AdminServer, separated by commas:
    /// http://HOST:PORT or https://HOST:PORT [default: none]
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    pub(super) listen_zookeeper_admin_urls: Vec<tenure_net::Url>,
    /// Where to accept `tenure zk migrate`, without a login. The other ZooKeeper ports stay closed
    /// until the import has completed, so they may have ZooKeeper's own addresses [default: none]
    #[arg(long, value_name = "URL")]
    pub(super) listen_zookeeper_import_url: Option<Address>,
    /// A client address to list in /zookeeper/config. Curator replaces its connect string with
    /// these, and before 5.6 loses its chroot [default: none]
    #[arg(long, value_name = "URL")]
    pub(super) advertise_zookeeper_url: Option<Address>,
    /// Minimum session timeout, in milliseconds
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 4_000,
        value_parser = clap::value_parser!(i32).range(i64::from(Options::MIN_TIMEOUT_MS)..)
    )]
    zookeeper_min_session_timeout: i32,
    /// Maximum session timeout, in milliseconds
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 40_000,
        value_parser = clap::value_parser!(i32).range(i64::from(Options::MIN_TIMEOUT_MS)..)
    )]
    zookeeper_max_session_timeout: i32,
    /// Largest request to accept, in bytes, as jute.maxbuffer; from 128 KiB to 16 MiB
    #[arg(long, value_name = "BYTES", default_value_t = 0xf_ffff, value_parser = request_bytes)]
    zookeeper_max_request_bytes: u32,
    /// Maximum connections from one IP address to this member, as maxClientCnxns; 0 for no limit
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    zookeeper_max_client_connections: usize,
    /// Serve every read as if it followed a sync
    #[arg(long)]
    zookeeper_linearizable_reads: bool,
    /// While this member has no leader, serve stale reads to the clients that accept a read-only
    /// session, as readonlymode.enabled
    #[arg(long)]
    zookeeper_read_only_mode: bool,
    /// Reject writes beyond the hard limits that zkCli's setquota has set, and log those beyond the
    /// soft limits, as enforceQuota. Set it on all members
    #[arg(long)]
    zookeeper_enforce_quota: bool,
    /// Let every client of this member pass every ACL check, as skipACL
    #[arg(long)]
    zookeeper_skip_acl: bool,
    /// Reveal protected znodes without a login: their paths in the four-letter words, and, while
    /// etcd's authentication is disabled, everything to any client of the etcd port
    #[arg(long)]
    zookeeper_expose_znodes: bool,
    /// The four-letter words to respond to, separated by commas, as 4lw.commands.whitelist; * adds
    /// cons, wchs, wchc, wchp, dump, srst and crst
    #[arg(
        long,
        value_name = "WORDS",
        value_delimiter = ',',
        default_value = tenure_zookeeper::DEFAULT_WORDS
    )]
    zookeeper_4lw_whitelist: Vec<String>,
    /// The hash function of the digest scheme, the same on all members: SHA-1, SHA-256, SHA-384,
    /// SHA-512, SHA3-256, SHA3-384 or SHA3-512
    #[arg(long, value_name = "NAME", default_value = "SHA-1")]
    zookeeper_digest_algorithm: tenure_zookeeper::DigestAlgorithm,
    /// A JAAS file that lists the users of SASL DIGEST-MD5, or names a Kerberos keytab. ${NAME}
    /// stands for an environment variable
    #[arg(long, value_name = "FILE", value_parser = jaas_file)]
    zookeeper_jaas_file: Option<JaasFile>,
    /// A properties file of Java with values for ${NAME} in the JAAS file, which override the
    /// environment
    #[arg(long, value_name = "FILE", value_parser = jaas_properties)]
    zookeeper_jaas_properties_file: Option<Properties>,
    /// The section of the JAAS file that lists the users, as zookeeper.sasl.serverconfig
    #[arg(long, value_name = "NAME", default_value = "Server")]
    zookeeper_jaas_section: String,
    /// Leave the host out of a Kerberos client's id, as kerberos.removeHostFromPrincipal
    #[arg(long)]
    zookeeper_kerberos_remove_host: bool,
    /// Leave the realm out of a Kerberos client's id, as kerberos.removeRealmFromPrincipal
    #[arg(long)]
    zookeeper_kerberos_remove_realm: bool,
    /// The rules for the first part of a Kerberos client's id, as zookeeper.security.auth_to_local
    #[arg(long, value_name = "RULES", default_value = "DEFAULT")]
    zookeeper_kerberos_auth_to_local: NameRules,
    /// The digest id that passes every ACL check: USER:BASE64(HASH(USER:PASSWORD))
    #[arg(long, value_name = "ID", value_parser = tenure_zookeeper::super_digest)]
    zookeeper_super_digest: Option<String>,
    /// The SASL users that pass every ACL check besides `super`, separated by commas, as
    /// zookeeper.superUser
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    zookeeper_super_user: Vec<String>,
    /// The certificate subject that passes every ACL check, such as CN=admin,O=Example
    #[arg(long, value_name = "SUBJECT", value_parser = tenure_zookeeper::x509_subject)]
    zookeeper_x509_super_user: Option<String>,
    /// Whether clients at tls:// addresses present certificates, as ssl.clientAuth: need, want or
    /// none [default: need with --trusted-ca-file, and otherwise none]
    #[arg(long, value_name = "MODE")]
    zookeeper_client_auth: Option<ClientAuth>,
    /// The name that matches every SASL user in ACLs, as zookeeper.letAnySaslUserDoX
    #[arg(long, value_name = "NAME")]
    zookeeper_any_sasl_user: Option<String>,
    /// Serve only clients that have authenticated with one of these schemes, separated by commas:
    /// sasl, x509, digest or ip
    #[arg(long, value_name = "SCHEMES", value_delimiter = ',', value_parser = scheme)]
    zookeeper_require_auth: Vec<Scheme>,
}

#[derive(Clone, Debug)]
pub(super) struct Addresses(pub(super) Vec<Address>);

fn addresses(text: &str) -> Result<Addresses, String> {
    text.split(',')
        .filter(|it| !it.is_empty())
        .map(str::parse)
        .collect::<Result<_, _>>()
        .map(Addresses)
}

/// Parses `--zookeeper-max-request-bytes`. Hexadecimal is accepted too, because ZooKeeper's
/// documentation gives `jute.maxbuffer` that way.
fn request_bytes(text: &str) -> Result<u32, &'static str> {
    let bytes = text
        .strip_prefix("0x")
        .map_or_else(|| text.parse(), |digits| u32::from_str_radix(digits, 16));
    bytes
        .ok()
        .filter(|bytes| Options::REQUEST_BYTES.contains(bytes))
        .ok_or("expected a number from 131072 to 16777216")
}

fn scheme(name: &str) -> Result<Scheme, &'static str> {
    let scheme = Scheme::from_name(name.trim().as_bytes())
        .filter(|it| ![Scheme::World, Scheme::Super].contains(it));
    scheme.ok_or("expected sasl, x509, digest or ip")
}

fn jaas_file(path: &str) -> Result<JaasFile, String> {
    JaasFile::read(path.as_ref())
}

/// The values of the variables in a JAAS file.
#[derive(Clone)]
struct Properties(BTreeMap<String, String>);

/// Prints only the names, since the values may be passwords.
impl std::fmt::Debug for Properties {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

fn jaas_properties(path: &str) -> Result<Properties, String> {
    let pairs = tenure_zookeeper::site::read_java_properties(path.as_ref());
    Ok(Properties(pairs.map_err(|error| error.to_string())?.into_iter().collect()))
}

impl ZooKeeperArguments {
    fn jaas_variable(&self, name: &str) -> Option<String> {
        let listed = self.zookeeper_jaas_properties_file.as_ref().and_then(|it| it.0.get(name));
        listed.cloned().or_else(|| std::env::var(name).ok())
    }

    fn sasl_users(&self) -> Result<BTreeMap<String, String>, JaasError> {
        let Some(file) = &self.zookeeper_jaas_file else { return Ok(BTreeMap::new()) };
        file.sasl_users(&self.zookeeper_jaas_section, |name| self.jaas_variable(name))
    }

    fn kerberos(&self) -> Result<Option<Kerberos>, JaasError> {
        let Some(file) = &self.zookeeper_jaas_file else { return Ok(None) };
        let keytab = file.keytab(&self.zookeeper_jaas_section, |name| self.jaas_variable(name))?;
        let names = ShortNames {
            rules: self.zookeeper_kerberos_auth_to_local.clone(),
            removes_host: self.zookeeper_kerberos_remove_host,
            removes_realm: self.zookeeper_kerberos_remove_realm,
        };
        Ok(keytab.map(|keytab| Kerberos::new(keytab, names)))
    }

    pub(super) fn options(&self) -> Result<Options, JaasError> {
        Ok(Options {
            min_session_timeout_ms: self.zookeeper_min_session_timeout as u32,
            max_session_timeout_ms: self.zookeeper_max_session_timeout as u32,
            max_request_bytes: self.zookeeper_max_request_bytes as usize,
            linearizable_reads: self.zookeeper_linearizable_reads,
            max_client_connections: self.zookeeper_max_client_connections,
            read_only_mode: self.zookeeper_read_only_mode,
            enforce_quota: self.zookeeper_enforce_quota,
            skip_acl: self.zookeeper_skip_acl,
            expose_znodes: self.zookeeper_expose_znodes,
            digest_algorithm: self.zookeeper_digest_algorithm,
            sasl_users: self.sasl_users()?,
            kerberos: self.kerberos()?,
            super_digest: self.zookeeper_super_digest.clone(),
            super_users: self.zookeeper_super_user.clone(),
            x509_super_user: self.zookeeper_x509_super_user.clone(),
            client_auth: self.zookeeper_client_auth,
            any_sasl_user: self.zookeeper_any_sasl_user.clone(),
            required_schemes: self.zookeeper_require_auth.clone(),
            allowed_words: self
                .zookeeper_4lw_whitelist
                .iter()
                .map(|word| word.trim().to_owned())
                .collect(),
            ..Options::default()
        })
    }
}
