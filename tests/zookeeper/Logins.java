import java.util.*;
import java.util.concurrent.*;
import javax.security.auth.login.*;
import org.apache.zookeeper.*;
import org.apache.zookeeper.client.ZKClientConfig;
import org.apache.zookeeper.data.*;

/**
 * Prints the outcomes, as the Java client sees them, of valid and invalid SASL logins and of the
 * ACLs that depend on them. With the argument "refused", it stops before the ACLs.
 *
 * <p>Usage: Logins SERVER [refused]
 */
public class Logins {
    interface Call {
        Object on(ZooKeeper client) throws Exception;
    }

    static String server;

    /**
     * Runs a call in a new session, and prints the session's state and the result. The login is
     * USER:PASSWORD, or null for none.
     */
    static void show(String what, String login, Call call) throws Exception {
        var config = new ZKClientConfig();
        config.setProperty("zookeeper.fips-mode", "false");
        config.setProperty(ZKClientConfig.ENABLE_CLIENT_SASL_KEY, String.valueOf(login != null));
        config.setProperty(ZKClientConfig.LOGIN_CONTEXT_NAME_KEY, String.valueOf(login));
        var states = new LinkedBlockingQueue<Watcher.Event.KeeperState>();
        try (var client = new ZooKeeper(server, 30_000, event -> states.add(event.getState()), config)) {
            var state = states.poll(60, TimeUnit.SECONDS);
            if (login != null) state = states.poll(60, TimeUnit.SECONDS);
            Object result;
            try {
                result = call.on(client);
            } catch (KeeperException error) {
                result = error.code();
            }
            System.out.println(what + ": " + state + " " + result);
        }
    }

    static Call create(String path, String user) {
        var acl = new ArrayList<>(List.of(new ACL(ZooDefs.Perms.ALL, new Id("sasl", user))));
        return client -> client.create(path, null, acl, CreateMode.PERSISTENT);
    }

    public static void main(String[] arguments) throws Exception {
        server = arguments[0];
        Configuration.setConfiguration(new Configuration() {
            public AppConfigurationEntry[] getAppConfigurationEntry(String login) {
                if (!login.contains(":")) return null;
                var options = Map.of("username", login.split(":")[0], "password", login.split(":")[1]);
                var module = "org.apache.zookeeper.server.auth.DigestLoginModule";
                var required = AppConfigurationEntry.LoginModuleControlFlag.REQUIRED;
                return new AppConfigurationEntry[] {new AppConfigurationEntry(module, required, options)};
            }
        });
        show("wrong password", "bob:wrong", client -> "");
        show("unknown user", "eve:secret", client -> "");
        show("no login", null, client -> client.getChildren("/", false));
        if (arguments.length > 1) return;
        for (var id : List.of("ann", "all", "a@R", "a/h@R", "a/b/c", "a@R1@R2", "a/b/c@R", "a@R/h")) {
            show("create for " + id, "bob:secret", create("/" + id.replace('/', '-'), id));
        }
        for (var login : Arrays.asList("bob:secret", "root:secret", null)) {
            for (var path : List.of("/ann", "/all")) show(login + " reads " + path, login, client -> client.getChildren(path, false));
        }
        show("own ACL", "bob:secret", client -> {
            return client.getACL(client.create("/own", null, ZooDefs.Ids.CREATOR_ALL_ACL, CreateMode.PERSISTENT), null).size();
        });
    }
}
