package standin;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.*;
import java.lang.reflect.Method;
import java.util.*;
import org.apache.kafka.common.utils.*;
import org.apache.kafka.common.utils.internals.*;  // has Exit since Kafka 4.4
import org.junit.jupiter.api.Test;
import org.junit.platform.engine.*;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.*;
import org.junit.platform.launcher.core.*;

/**
 * Runs one test for each line of JSON on stdin, and prints its outcome as a line of JSON.
 *
 * The arguments are the command of node_starter.py. Tests run one after the other, because they change global state.
 */
public class Runner implements TestExecutionListener {
    record Order(String className, String method, int variant, String folder, String extraVoter,
                 Map<String, String> settings) {
        boolean hasExtraVoter() {
            return !extraVoter.equals("none");
        }
    }

    /** tests/apache_kafka/expectations.py explains the fields. */
    record Outcome(String failsAt, String details, List<String> problems, int threads) { }

    static final ObjectMapper JSON = new ObjectMapper();
    static volatile Runner current;

    final Cluster cluster;
    final List<AssertionError> otherWordings = new Vector<>();
    private Throwable failure;
    private int testsRun;

    private Runner(Cluster cluster) {
        this.cluster = cluster;
    }

    public static void main(String[] arguments) throws Exception {
        PrintStream outcomes = System.out;
        var orders = new BufferedReader(new InputStreamReader(System.in));
        System.setOut(System.err);
        System.setIn(InputStream.nullInputStream());
        Process starter = new ProcessBuilder(arguments).redirectError(ProcessBuilder.Redirect.INHERIT).start();
        try {
            for (String line = orders.readLine(); line != null; line = orders.readLine()) {
                Order order = JSON.readValue(line, Order.class);
                current = new Runner(new Cluster(order, starter));
                outcomes.println(JSON.writeValueAsString(current.run(order)));
            }
        } catch (Throwable error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(0);  // failed tests leave threads behind
    }

    static void execute(DiscoverySelector selector, TestExecutionListener listener) {
        // Kafka registers a filter that would leave out the tests which it has marked as flaky.
        var config = LauncherConfig.builder().enablePostDiscoveryFilterAutoRegistration(false).build();
        var request = LauncherDiscoveryRequestBuilder.request()
            .selectors(selector)
            .enableImplicitConfigurationParameters(false)
            .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
            .configurationParameter("junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}")
            .configurationParameter("junit.jupiter.execution.timeout.default", "180 s")
            .build();
        LauncherFactory.create(config).execute(request, listener);
    }

    private Outcome run(Order order) throws Exception {
        Class<?> type = Class.forName(order.className());
        Method method = Inventory.clusterTests(type).get(order.method());
        DiscoverySelector selector = DiscoverySelectors.selectMethod(type, method);
        if (!method.isAnnotationPresent(Test.class)) {
            selector = DiscoverySelectors.selectIteration(selector, order.variant() - 1);
        }
        Exit.setExitProcedure((code, message) -> {
            throw new AssertionError("a tool has exited with " + code + ": " + message);
        });
        execute(selector, this);
        Thread.interrupted();  // a timeout may have left the flag set
        cluster.kill();

        var problems = new ArrayList<>(cluster.problems);
        if (testsRun != 1) problems.add("JUnit ran " + testsRun + " tests instead of 1");
        String failsAt = otherWordings.isEmpty() ? "" : "wording";
        var details = new StringBuilder();
        if (failure != null) {
            failsAt = location(failure, type);
            details.append(Utils.stackTrace(failure));
        }
        otherWordings.forEach(error -> details.append(location(error, type) + ": " + error.getMessage() + "\n"));
        return new Outcome(failsAt, details.toString(), problems, Thread.activeCount());
    }

    /** Returns the outermost and the innermost line of the test's class that are on the stack. */
    private static String location(Throwable error, Class<?> type) {
        var classNames = new HashSet<String>();
        for (Class<?> ancestor = type; ancestor != Object.class; ancestor = ancestor.getSuperclass()) {
            classNames.add(ancestor.getName());
        }
        var lines = new ArrayDeque<String>();
        for (StackTraceElement frame : error.getStackTrace()) {
            if (classNames.contains(frame.getClassName())) lines.addFirst("" + frame.getLineNumber());
        }
        if (lines.isEmpty()) return error.getClass().getSimpleName();
        if (lines.getFirst().equals(lines.getLast())) return lines.getFirst();
        return lines.getFirst() + ">" + lines.getLast();
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        if (test.isTest()) testsRun++;
        if (failure == null) failure = result.getThrowable().orElse(null);
    }
}
