import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.retry.RetryForever;

/**
 * Usage: Follower SERVERS. Competes for a LeaderLatch and, while it leads, prints the data of
 * /config from its CuratorCache.
 */
public class Follower {
    public static void main(String[] arguments) throws Exception {
        var client = CuratorFrameworkFactory.newClient(arguments[0], 6_000, 6_000, new RetryForever(100));
        client.start();
        var cache = CuratorCache.build(client, "/config");
        cache.start();
        var latch = new LeaderLatch(client, "/curator-latch");
        latch.start();
        for (; ; Thread.sleep(200)) {
            if (latch.hasLeadership()) cache.get("/config").ifPresent(node -> System.out.println("sees " + new String(node.getData())));
        }
    }
}
