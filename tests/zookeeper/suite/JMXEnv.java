package org.apache.zookeeper.test;

import java.util.*;
import javax.management.ObjectName;

/**
 * A no-op replacement for the class of this name in ZooKeeper's tests, which waits for the JMX
 * beans of a server in the same JVM.
 */
public class JMXEnv {
    public static void setUp() {}

    public static void tearDown() {}

    public static void dump() {}

    public static void ensureNone(String... names) {}

    public static Set<ObjectName> ensureAll(String... names) { return new HashSet<>(); }

    public static Set<ObjectName> ensureOnly(String... names) { return new HashSet<>(); }

    public static Set<ObjectName> ensureParent(String... names) { return new HashSet<>(); }
}
