//! The known settings that are not translated. Any other setting may restrict access, so it is
//! refused.
//!
//! A name that ends with a dot or an underscore is a prefix.

use super::Converter;

/// The settings that some releases do not read, each with the first releases that do.
const FIRST_RELEASES: [(&str, &[(u8, u8)]); 26] = [
    ("4lw.commands.whitelist", &[(4, 10), (5, 3)]),
    ("DigestAuthenticationProvider.digestAlg", &[(7, 0)]),
    ("DigestAuthenticationProvider.enabled", &[(7, 0)]),
    ("admin.", &[(5, 0)]),
    ("admin.forceHttps", &[(6, 3), (7, 1)]),
    ("audit.", &[(6, 0)]),
    ("client.portUnification", &[(5, 7)]),
    ("enforce.auth.", &[(7, 0)]),
    ("enforceQuota", &[(7, 0)]),
    ("ensembleAuthName", &[(6, 0)]),
    ("fips-mode", &[(8, 2)]),
    ("letAnySaslUserDoX", &[(5, 0)]),
    ("maxCnxns", &[(6, 0)]),
    ("reconfigEnabled", &[(5, 0)]),
    ("secureClientPort", &[(5, 0)]),
    ("sessionRequireClientSASLAuth", &[(5, 9)]),
    ("ssl.clientAuth", &[(5, 5)]),
    ("ssl.clientHostnameVerification", &[(9, 4)]),
    ("ssl.quorum.allowReverseDnsLookup", &[(8, 6), (9, 5)]),
    ("ssl.quorum.client.keyStore.", &[(10, 0)]),
    ("ssl.quorum.clientHostnameVerification", &[(9, 4)]),
    ("ssl.quorum.server.trustStore.", &[(10, 0)]),
    ("ssl.server.trustStore.", &[(10, 0)]),
    ("sslQuorum", &[(5, 5)]),
    ("standaloneEnabled", &[(5, 0)]),
    ("superUser.", &[(7, 0)]),
];

/// The settings that change nothing for a client or a peer, separated by spaces.
const UNNECESSARY: [&str; 7] = [
    // Storage.
    "autopurge. closeSessionTxn.enabled commitLogCount dataDir dataLogDir datadir.autocreate \
     db.autocreate digest.enabled extendedTypesEnabled flushDelay forceSnapshotSync forceSync \
     fsync.warningthresholdms maxBatchSize maxWriteQueuePollTime preAllocSize \
     serializeLastProcessedZxid.enabled snapCount snapSizeLimitInKb snapshot. snapshotSizeFactor \
     txnLogSizeLimitInKb -Dfsync.warningthresholdms -Dznode.container.checkIntervalMs \
     -Dznode.container.maxPerMinute",
    // Replication. The members all use TLS if `sslQuorum` is on, and need no `portUnification`.
    "cnxTimeout connectToLearnerMasterLimit electionAlg electionPortBindRetry fastleader. \
     follower.skipLearnerRequestToNextProcessor initLimit ipReachableTimeout leader. \
     forward_learner_requests_to_commit_processor_disabled leaderConnectDelayDuringRetryMs \
     leaderServes learner. multiAddress. observer. observerMaster.sizeLimit observerMasterPort \
     peerType portUnification quorum.cnxn.threads.size quorumCnxnTimeoutMs standaloneEnabled \
     syncEnabled syncLimit tcpKeepAlive version",
    // Threads, buffers and the control of load.
    "bitHashCacheSize clientPortListenBacklog clientTcpKeepAlive commitProcessor. \
     connection_throttle_ enableEagerACLCheck globalOutstandingLimit intBufferStartingSizeBytes \
     largeRequestMaxBytes largeRequestThreshold maxGetChildrenResponseCacheSize \
     maxInProcessingDeadWatchers maxResponseCacheSize netty.advancedFlowControl.enabled \
     netty.server.earlyDropSecureConnectionHandshakes netty.server.outstandingHandshake.limit nio. \
     request_stale_ request_throttle_ request_throttler.shutdownTimeout serverCnxnFactory \
     throttled_op_wait_time watchManagerName watcherCleanIntervalInSeconds watcherCleanThreadsNum \
     watcherCleanThreshold -Djute.maxbuffer.extrasize",
    // Logs and monitoring. Only `audit.enable` and `metricsProvider.className` switch anything on.
    "admin.httpVersion admin.idleTimeout admin.rateLimiterIntervalInMS audit.impl.class \
     console.threshold jmx.log4j. jvm.pause. log. messageTracker. metricsProvider. pathStats. \
     root.logger tracelog.",
    // Logins of the server itself, and its client library. `quorum.auth.*RequireSasl` are losses.
    "client.secure clientCnxnSocket kerberos.canonicalizeHostNames kerberos.minReLoginTimeMs \
     kinit quorum.auth.enableSasl quorum.auth.kerberos.servicePrincipal \
     quorum.auth.learner.saslLoginContext quorum.auth.server.saslLoginContext request.timeout \
     requireKerberosConfig sasl.client sasl.client. sasl.clientconfig ssl.allowReverseDnsLookup \
     ssl.client.keyStore.",
    // TLS. A store that is left over serves the other direction, or no certificate is requested.
    // `admin.needClientAuth` needs one of two settings that are losses.
    "X509AuthenticationProvider.superUser admin.needClientAuth client.certReload fips-mode \
     ssl.handshakeDetectionTimeoutMillis ssl.quorum.client.keyStore. \
     ssl.quorum.handshakeDetectionTimeoutMillis ssl.quorum.server.trustStore. \
     ssl.server.trustStore. ssl.sslProvider ssl.trustStore. sslQuorumReloadCertFiles \
     -Djdk.tls.ephemeralDHKeySize -Djdk.tls.rejectClientInitiatedRenegotiation",
    // The JVM, and the scripts that start it.
    "-Dapp -Dcom.sun.management.jmxremote -Dcom.sun.management.jmxremote. -Dfile.encoding \
     -Dio.netty. -Djava.awt.headless -Djava.io.tmpdir -Djava.library.path \
     -Djava.rmi.server.hostname -Djava.security.egd -Djava.util.logging.config.file \
     -Djavax.net.debug -Dkafka.logs.dir -Dlog4j. -Dlog4j2. -Dlogback. -Dnetworkaddress.cache. \
     -Dsun.net.inetaddr. -Dsun.security.krb5.debug -Duser.country -Duser.language -Duser.timezone",
];

/// The keys that many files have, although no release reads them there.
const UNREAD: [&str; 5] = [
    "jaasLoginRenew",
    "jute.maxbuffer",
    "readonlymode.enabled",
    "requireClientAuthScheme",
    "zookeeper.",
];

/// The values with which a setting asks for a feature.
#[derive(Clone, Copy)]
enum On {
    IfTrue,
    Unless(&'static str),
}

const REVOCATION: &str = "revoked certificates would be admitted; list them in a file for \
                          --client-crl-file or --peer-crl-file";
const QUORUM_SASL: &str = "members do not log in with SASL, so only certificates can protect the \
                           peer port, which gives full control; see sslQuorum";

/// The features that a member lacks, each with the consequence.
const LOSSES: [(&str, On, &str); 23] = [
    ("-Dznode.container.maxNeverUsedIntervalMs", On::Unless("0"), "unused containers would stay"),
    ("DigestAuthenticationProvider.enabled", On::Unless("true"), "digest logins would be admitted"),
    (
        "SASLAuthenticationProvider.superPassword",
        On::Unless(""),
        "`super` would have the password in the JAAS file",
    ),
    ("admin.commandURL", On::Unless("/commands"), "the commands would be below /commands"),
    ("admin.portUnification", On::IfTrue, "the AdminServer would not serve HTTPS"),
    ("admin.restore.enabled", On::IfTrue, "use `tenure snapshot restore`"),
    ("admin.snapshot.enabled", On::IfTrue, "use `tenure snapshot save`"),
    ("allowSaslFailedClients", On::IfTrue, "a client whose login fails would be disconnected"),
    ("audit.enable", On::IfTrue, "see --audit-log-path, which writes JSON"),
    ("emulate353TTLNodes", On::IfTrue, "the TTLs of ZooKeeper 3.5.3 would be misread"),
    ("ensembleAuthName", On::Unless(""), "clients that name another ensemble would be admitted"),
    ("localSessionsEnabled", On::IfTrue, "local sessions would expire in the migration"),
    ("localSessionsUpgradingEnabled", On::Unless("true"), "all sessions could own znodes"),
    ("maxCnxns", On::Unless("0"), "only memory and file descriptors would limit the connections"),
    (
        "metricsProvider.className",
        On::Unless(""),
        "see --listen-metrics-urls, whose metrics have other names",
    ),
    ("oraclePath", On::Unless(""), "a quorum would be a majority of the voters"),
    ("quorum.auth.learnerRequireSasl", On::IfTrue, QUORUM_SASL),
    ("quorum.auth.serverRequireSasl", On::IfTrue, QUORUM_SASL),
    ("reconfigEnabled", On::IfTrue, "`reconfig` would fail; use `tenure member`"),
    ("ssl.crl", On::IfTrue, REVOCATION),
    ("ssl.ocsp", On::IfTrue, REVOCATION),
    ("ssl.quorum.crl", On::IfTrue, REVOCATION),
    ("ssl.quorum.ocsp", On::IfTrue, REVOCATION),
];

fn covers(pattern: &str, name: &str) -> bool {
    name == pattern || pattern.ends_with(['.', '_']) && name.starts_with(pattern)
}

impl Converter<'_> {
    /// Removes the settings that this release does not read. A member that followed them would
    /// differ from it.
    pub(super) fn skip_unread(&mut self) {
        let version = self.version;
        let unread = self.settings.take_all(|name| {
            let misplaced = name.starts_with("-Dzookeeper.");
            let is_later =
                |(it, firsts): &(&str, &[(u8, u8)])| covers(it, name) && !version.has(firsts);
            misplaced
                || UNREAD.iter().any(|it| covers(it, name))
                || FIRST_RELEASES.iter().any(is_later)
        });
        if !unread.is_empty() {
            let names: Vec<_> = unread.into_iter().map(|(name, _)| name).collect();
            self.note(format!(
                "ZooKeeper {version} ignores these settings where they are, and so does the \
                 member: {}",
                names.join(", ")
            ));
        }
    }

    /// Lists each setting that has not been translated as unnecessary or as a loss.
    pub(super) fn judge_the_rest(&mut self) {
        if !self.settings.take_all(|it| covers("group.", it) || covers("weight.", it)).is_empty() {
            self.lose("group", "a quorum would be a majority of the voters, whatever their groups");
        }
        // Each of the second settings is implied by the first, or has no effect without it.
        if self.settings.is_true("quorum.auth.serverRequireSasl") {
            self.settings.take("quorum.auth.learnerRequireSasl");
        }
        if !self.settings.is_true("localSessionsEnabled") {
            self.settings.take("localSessionsUpgradingEnabled");
        }
        for (name, value) in self.settings.take_all(|_| true) {
            let mut unnecessary = UNNECESSARY.iter().flat_map(|names| names.split(' '));
            let consequence = match LOSSES.iter().find(|(known, ..)| *known == name) {
                Some(&(_, On::IfTrue, what)) => value.eq_ignore_ascii_case("true").then_some(what),
                Some(&(_, On::Unless(off), what)) => {
                    (!value.eq_ignore_ascii_case(off)).then_some(what)
                }
                None if unnecessary.any(|it| covers(it, &name)) => None,
                None => Some("this setting is unknown, and may restrict access"),
            };
            match consequence {
                Some(consequence) => self.lose(&name, consequence),
                None => self.out.unnecessary.push(name),
            }
        }
    }
}
