package standin;

import java.lang.reflect.Method;
import java.util.*;
import java.util.stream.Stream;
import kafka.server.QuorumTestHarness;
import org.apache.kafka.common.test.api.*;
import org.junit.platform.commons.annotation.Testable;
import org.junit.platform.commons.support.AnnotationSupport;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.*;

/** Prints tests/apache_kafka/inventory.txt for the arguments, which are Kafka's version and the names of classes. */
public class Inventory implements TestExecutionListener {
    /** The cluster that the next variant asks for, or null if its test has no annotation for that. */
    static ClusterConfig nextConfig;
    private ClusterConfig previousConfig;
    private int number;
    private final List<String> variants = new ArrayList<>();

    public static void main(String[] arguments) throws Exception {
        String version = arguments[0];
        for (String className : Arrays.copyOfRange(arguments, 1, arguments.length)) {
            Class<?> type = Class.forName(className);
            System.out.println(className + " " + version);
            clusterTests(type).forEach((name, method) -> {
                // Only a run tells the variants. Each fails in its set-up, because no Runner gives it a cluster.
                var counter = new Inventory();
                Runner.execute(DiscoverySelectors.selectMethod(type, method), counter);
                System.out.println("    " + name + " " + String.join(" ", counter.variants));
            });
        }
        Runtime.getRuntime().halt(0);
    }

    /** Returns the class's tests by name. Those without a cluster are left out, as they say nothing about Kraft. */
    static SortedMap<String, Method> clusterTests(Class<?> type) {
        var tests = new TreeMap<String, Method>();
        boolean alwaysHasCluster = QuorumTestHarness.class.isAssignableFrom(type);
        for (Class<?> ancestor = type; ancestor != null; ancestor = ancestor.getSuperclass()) {
            for (Method method : ancestor.getDeclaredMethods()) {
                boolean asksForCluster = Stream.of(ClusterTest.class, ClusterTests.class, ClusterTemplate.class)
                    .anyMatch(method::isAnnotationPresent);
                if (asksForCluster || alwaysHasCluster && AnnotationSupport.isAnnotated(method, Testable.class)) {
                    tests.putIfAbsent(method.getName(), method);
                }
            }
        }
        return tests;
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        if (!test.isTest()) return;
        number++;
        // Kafka runs many tests with separate and with combined controllers. Here both would get the same cluster.
        boolean isRepetition = nextConfig != null && nextConfig == previousConfig;
        if (!isRepetition) variants.add("" + number);
        previousConfig = nextConfig;
        nextConfig = null;
    }
}
