import java.io.*;
import java.net.InetSocketAddress;
import java.nio.file.*;
import java.util.*;
import java.util.stream.Collectors;
import javax.security.auth.login.Configuration;
import org.apache.zookeeper.PortAssignment;
import org.apache.zookeeper.metrics.MetricsUtils;
import org.apache.zookeeper.server.*;

/**
 * A connection factory that starts a Tenure member wherever a test starts a ZooKeeper server. It
 * translates the test's system properties into flags.
 */
public class Member extends ServerCnxnFactory {
    /** The number of members started so far. */
    static volatile int starts;
    /** The peer URL of each data directory, so that a restarted member keeps its URL. */
    static final Map<Path, String> peerUrls = new HashMap<>();

    InetSocketAddress address;
    Process process;

    @Override
    public void configure(InetSocketAddress address, int maxConnections, int backlog, boolean isSecure) {
        if (isSecure) throw new UnsupportedOperationException("TLS");
        this.address = address;
    }

    @Override
    public void startup(ZooKeeperServer server, boolean startsServer) throws IOException {
        setZooKeeperServer(server);
        var directory = server.getTxnLogFactory().getSnapDir().toPath().resolveSibling("tenure");
        var peerUrl = peerUrls.computeIfAbsent(directory, unused -> "http://127.0.0.1:" + PortAssignment.unique());
        var clientUrl = "http://127.0.0.1:" + PortAssignment.unique();
        var flags = new TreeMap<String, Object>(Map.of(
            "data-dir", directory,
            "listen-peer-urls", peerUrl,
            "initial-advertise-peer-urls", peerUrl,
            "listen-client-urls", clientUrl,
            "advertise-client-urls", clientUrl,
            "listen-zookeeper-urls", "tcp://127.0.0.1:" + getLocalPort(),
            "zookeeper-min-session-timeout", server.getMinSessionTimeout(),
            "zookeeper-max-session-timeout", server.getMaxSessionTimeout()));
        flags.put("zookeeper-super-digest", System.getProperty("zookeeper.DigestAuthenticationProvider.superDigest"));
        flags.put("zookeeper-any-sasl-user", System.getProperty("zookeeper.letAnySaslUserDoX"));
        flags.put("zookeeper-4lw-whitelist", System.getProperty("zookeeper.4lw.commands.whitelist", "srvr"));
        flags.put("zookeeper-jaas-file", jaasFile(directory.resolveSibling("tenure.jaas")));
        flags.put("zookeeper-enforce-quota", Boolean.getBoolean("zookeeper.enforceQuota"));
        flags.put("zookeeper-skip-acl", "yes".equals(System.getProperty("zookeeper.skipACL")));
        var superUsers = System.getProperties().stringPropertyNames().stream().filter(name -> name.startsWith("zookeeper.superUser"));
        flags.put("zookeeper-super-user", superUsers.map(System::getProperty).reduce((one, other) -> one + "," + other).orElse(null));
        if (Boolean.getBoolean("zookeeper.sessionRequireClientSASLAuth")) {
            flags.put("zookeeper-require-auth", "sasl");
        } else if (Boolean.getBoolean("zookeeper.enforce.auth.enabled")) {
            flags.put("zookeeper-require-auth", System.getProperty("zookeeper.enforce.auth.schemes"));
        }
        var command = new ArrayList<>(List.of(System.getProperty("tenure.binary"), "serve"));
        flags.forEach((name, value) -> { if (value != null) command.add("--" + name + "=" + value); });
        process = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
        MetricsUtils.memberPort = getLocalPort();
        starts++;
    }

    /**
     * Writes a JAAS file with the users of the server's login context, which a test may have
     * created in memory. Returns the file, or null if there are no users.
     */
    static Path jaasFile(Path file) throws IOException {
        var entries = Configuration.getConfiguration().getAppConfigurationEntry(System.getProperty("zookeeper.sasl.serverconfig", "Server"));
        if (entries == null) return null;
        var users = Arrays.stream(entries).flatMap(entry -> entry.getOptions().entrySet().stream())
            .filter(option -> option.getKey().startsWith("user_"))
            .map(option -> "\"" + option.getKey() + "\"=\"" + option.getValue() + "\"").collect(Collectors.joining(" "));
        return users.isEmpty() ? null : Files.writeString(file, "Server { DigestLoginModule required " + users + "; };");
    }

    @Override
    public void shutdown() {
        if (process != null) process.destroyForcibly().onExit().join();
    }

    @Override public void join() throws InterruptedException { process.waitFor(); }
    @Override public int getLocalPort() { return address.getPort(); }
    @Override public InetSocketAddress getLocalAddress() { return address; }
    @Override public int getMaxClientCnxnsPerHost() { return 0; }
    @Override public int getSocketListenBacklog() { return -1; }
    @Override public void start() {}

    // The remaining methods would need access to the server's internals.
    @Override public Iterable<ServerCnxn> getConnections() { throw new UnsupportedOperationException(); }
    @Override public Iterable<Map<String, Object>> getAllConnectionInfo(boolean isBrief) { throw new UnsupportedOperationException(); }
    @Override public void reconfigure(InetSocketAddress address) { throw new UnsupportedOperationException(); }
    @Override public void setMaxClientCnxnsPerHost(int count) { throw new UnsupportedOperationException(); }
    @Override public void closeAll(ServerCnxn.DisconnectReason reason) { throw new UnsupportedOperationException(); }
    @Override public void resetAllConnectionStats() { throw new UnsupportedOperationException(); }
}
