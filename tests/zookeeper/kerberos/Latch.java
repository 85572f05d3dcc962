import org.apache.curator.framework.*;
import org.apache.curator.framework.recipes.leader.*;
import org.apache.curator.retry.*;

/**
 * Takes part in a leader latch, and prints each change of its connection and of its leadership.
 *
 * <p>Usage: Latch SERVERS
 */
public class Latch {
    public static void main(String[] arguments) throws Exception {
        var client = CuratorFrameworkFactory.newClient(arguments[0], 30_000, 10_000, new RetryForever(200));
        client.getConnectionStateListenable().addListener((unused, state) -> System.out.println(state));
        client.start();
        var latch = new LeaderLatch(client, "/latch");
        latch.addListener(new LeaderLatchListener() {
            public void isLeader() { System.out.println("leads"); }

            public void notLeader() { System.out.println("follows"); }
        });
        latch.start();
        while (latch.getOurPath() == null) Thread.sleep(50);
        System.out.println("joined");
        Thread.sleep(Long.MAX_VALUE);
    }
}
