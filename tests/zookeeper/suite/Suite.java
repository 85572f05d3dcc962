import java.util.*;
import org.junit.platform.engine.*;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.*;
import org.junit.platform.launcher.core.*;

/**
 * Runs one class of ZooKeeper's tests, and prints a result line for each test.
 *
 * <p>Usage: Suite CLASS [EXCLUDED METHOD…]
 */
public class Suite implements TestExecutionListener {
    int startsBefore;

    static String method(Optional<TestSource> source) {
        return source.orElse(null) instanceof MethodSource method ? method.getMethodName() : "";
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        startsBefore = Member.starts;
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        var error = result.getThrowable();
        error.ifPresent(Throwable::printStackTrace);
        var name = method(test.getSource());
        if (error.isPresent()) {
            System.out.println("result: FAILED " + name + " " + error.get().toString().lines().findFirst().orElseThrow());
        } else if (test.isTest()) {
            System.out.println("result: " + (Member.starts > startsBefore ? "passed " : "passed-without-member ") + name);
        }
    }

    public static void main(String[] arguments) {
        var unused = new TreeSet<>(Arrays.asList(arguments).subList(1, arguments.length));
        var excluded = Set.copyOf(unused);
        PostDiscoveryFilter filter = test -> {
            unused.remove(method(test.getSource()));
            return FilterResult.includedIf(!excluded.contains(method(test.getSource())));
        };
        var selector = DiscoverySelectors.selectClass("org.apache.zookeeper." + arguments[0]);
        LauncherFactory.create().execute(LauncherDiscoveryRequestBuilder.request().selectors(selector).filters(filter).build(), new Suite());
        unused.forEach(name -> System.out.println("result: FAILED " + name + " is excluded, but does not exist"));
        ProcessHandle.current().children().forEach(ProcessHandle::destroyForcibly);
        System.exit(0);
    }
}
