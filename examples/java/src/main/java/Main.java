import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import io.etcd.jetcd.Lease;
import io.etcd.jetcd.support.Observers;
import java.util.Scanner;
import java.util.concurrent.ExecutorCompletionService;
import java.util.concurrent.Executors;

/** A counter, a lock and an election with jetcd. See docs/start/applications.md. */
public final class Main {
    private static final String USAGE =
            "arguments: HOST:PORT[,...] (count TIMES | lock NAME | elect NAME)";
    private static final int WRITERS = 16;
    private static final long LEASE_TTL_SECONDS = 10;

    private interface Acquisition {
        Recipes.Fence acquire(long lease) throws Exception;
    }

    private Main() {}

    public static void main(String[] arguments) throws Exception {
        if (arguments.length != 3) {
            throw new IllegalArgumentException(USAGE);
        }
        String argument = arguments[2];
        String me = "process " + ProcessHandle.current().pid();
        try (Client client = connect(arguments[0])) {
            var recipes = new Recipes(client);
            switch (arguments[1]) {
                case "count" -> count(recipes, Integer.parseInt(argument));
                case "lock" -> hold(recipes, lease -> recipes.lock(argument, lease));
                case "elect" -> hold(recipes, lease -> recipes.campaign(argument, lease, me));
                default -> throw new IllegalArgumentException(USAGE);
            }
        }
    }

    private static Client connect(String endpoints) {
        ClientBuilder builder = Client.builder().target("ip:///" + endpoints);
        if (System.getenv("ETCD_USER") != null) {
            builder.user(Recipes.bytes(System.getenv("ETCD_USER")))
                    .password(Recipes.bytes(System.getenv("ETCD_PASSWORD")));
        }
        return Once.configure(builder).build();
    }

    /** Increments the key "counter" from several threads, and prints each new count. */
    private static void count(Recipes recipes, int times) throws Exception {
        var threads = Executors.newFixedThreadPool(WRITERS);
        try {
            var results = new ExecutorCompletionService<Void>(threads);
            for (int i = 0; i < times; i++) {
                results.submit(() -> {
                    System.out.println(recipes.increment("counter"));
                    return null;
                });
            }
            for (int i = 0; i < times; i++) {
                results.take().get();
            }
        } finally {
            threads.shutdownNow();
        }
    }

    /** Acquires a lock or a leadership, and then writes each line of input to the key "account". */
    private static void hold(Recipes recipes, Acquisition acquisition) throws Exception {
        Lease leases = recipes.client().getLeaseClient();
        long lease = Recipes.await(() -> leases.grant(LEASE_TTL_SECONDS)).getID();
        var renewals = leases.keepAlive(lease, Observers.observer(response -> {}));
        try {
            Recipes.Fence held = acquisition.acquire(lease);
            System.out.println("token " + held.token());
            for (var input = new Scanner(System.in); input.hasNextLine(); ) {
                String line = input.nextLine();
                recipes.guardedPut(held, "account", line);
                System.out.println("wrote " + line);
            }
        } finally {
            renewals.close();
            // If the revocation fails, the lease expires.
            leases.revoke(lease).exceptionally(error -> null).get();
        }
    }
}
