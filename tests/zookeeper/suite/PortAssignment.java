package org.apache.zookeeper;

/**
 * Replaces the class of the tests jar, which takes ports from a fixed range. This one cycles
 * through the reserved ports in the property test.ports, so that runs can be concurrent.
 */
public final class PortAssignment {
    private static final String[] PORTS = System.getProperty("test.ports").split(",");
    private static int next;

    public static synchronized int unique() {
        return Integer.parseInt(PORTS[next++ % PORTS.length]);
    }
}
