package org.apache.zookeeper.metrics;

import java.util.*;
import org.apache.zookeeper.client.FourLetterWordMain;
import org.apache.zookeeper.server.ServerMetrics;

/** Replaces the tests' class of this name, so that they see a member's metrics, from `mntr`. */
public class MetricsUtils {
    /** The ZooKeeper port of the latest member; 0 if the tests run ZooKeeper itself. */
    public static volatile int memberPort;

    public static Map<String, Object> currentServerMetrics() throws Exception {
        var values = new HashMap<String, Object>();
        if (memberPort == 0) {
            ServerMetrics.getMetrics().getMetricsProvider().dump(values::put);
            return values;
        }
        for (var line : FourLetterWordMain.send4LetterWord("127.0.0.1", memberPort, "mntr").split("\n")) {
            var fields = line.substring("zk_".length()).split("\t");
            values.put(fields[0], fields[1].matches("-?\\d+") ? Long.valueOf(fields[1]) : fields[1]);
        }
        return values;
    }
}
