import java.util.*;
import org.apache.zookeeper.*;

/**
 * For each line of input, prints the id of a session and its identities, or an error.
 *
 * <p>Usage: Client SERVERS. The JAAS file has the client's credentials.
 */
public class Client {
    static String identities(ZooKeeper client) throws InterruptedException {
        while (true) {
            try {
                var acl = ZooDefs.Ids.CREATOR_ALL_ACL;
                var path = client.create("/who-", null, acl, CreateMode.PERSISTENT_SEQUENTIAL);
                var id = client.getACL(path, null).get(0).getId();
                return id.getScheme() + ":" + id.getId();
            } catch (KeeperException.ConnectionLossException error) {
                Thread.sleep(100);
            } catch (KeeperException error) {
                return error.code().toString();
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        try (var client = new ZooKeeper(arguments[0], 40_000, event -> {})) {
            for (var input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
                var identities = identities(client);
                System.out.println(client.getSessionId() + " " + identities);
            }
        }
    }
}
