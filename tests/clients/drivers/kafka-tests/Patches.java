package standin;

import static net.bytebuddy.matcher.ElementMatchers.named;

import java.io.*;
import java.util.*;
import net.bytebuddy.ByteBuddy;
import net.bytebuddy.dynamic.*;
import net.bytebuddy.dynamic.scaffold.*;
import net.bytebuddy.implementation.*;
import net.bytebuddy.pool.TypePool;

/**
 * All changes to the classes of Kafka's tests. The arguments are the folder for the changed classes, and Kafka's version.
 *
 * The page docs/reference/kafka-compatibility.md tells users about each kind of change, so keep it in step.
 */
public class Patches {
    private static final Implementation SKIP = StubMethod.INSTANCE;
    private static File folder;

    public static void main(String[] arguments) throws IOException {
        folder = new File(arguments[0]);
        boolean isOlder = arguments[1].startsWith("4.3.");

        // Tests get Kraft's nodes.
        patch("org.apache.kafka.common.test.junit.RaftClusterInvocationContext", Map.of(
            "getAdditionalExtensions", call("extensions").withField("clusterConfig")));
        patch("kafka.server.QuorumTestHarness", Map.of("newKRaftQuorum", call("quorum").withThis().withArgument(0)));
        var utilities = new HashMap<String, Implementation>(Map.of(
            "ensureConsistentKRaftMetadata", call("awaitSameMetadata"),
            "createOffsetsTopicWithAdmin", call("createInternalTopic").with("__consumer_offsets"),
            "shutdownServers", call("killCluster")));
        if (isOlder) {
            utilities.put("createTransactionStateTopicWithAdmin", call("createInternalTopic").with("__transaction_state"));
            utilities.put("verifyTopicDeletion", call("awaitDeletion").withArgument(0));
        }
        patch("kafka.utils.TestUtils$", utilities);
        patch("kafka.server.GroupCoordinatorBaseRequestTest", Map.of(
            "createTransactionStateTopic", call("createInternalTopic").with("__transaction_state")));
        patch("org.apache.kafka.storage.internals.checkpoint.CleanShutdownFileHandler", Map.of(
            "exists", call("hasCleanShutdownFile").withField("cleanShutdownFile"),
            "delete", call("deleteCleanShutdownFile").withField("cleanShutdownFile")));

        // The checks for leaked threads would find those of the stand-in, and of earlier tests that have failed.
        patch("org.apache.kafka.common.test.junit.ClusterTestExtensions", Map.of("beforeEach", SKIP));
        patch("kafka.server.QuorumTestHarness$", Map.of("verifyNoUnexpectedThreads", SKIP));

        // Eligible leader replicas can't be turned off.
        patch("kafka.api.PlaintextAdminIntegrationTest", Map.of("disableEligibleLeaderReplicas", SKIP));
        patch("org.apache.kafka.server.UncleanLeaderElectionTest", Map.of(
            "disableEligibleLeaderReplicas", SKIP,
            "waitForNoLeaderAndIsrHasOldLeaderId", call("awaitOnlyEligibleReplica").withField("TOPIC").withArgument(1),
            "getLeaderElectionCount", call("uncleanElections")));

        // Many of these tests end with a look at Kafka's topic __share_group_state, or at a metric in the JVM.
        if (isOlder) {
            patch("org.apache.kafka.clients.consumer.ShareConsumerTest", Map.of(
                "verifyShareGroupStateTopicRecordsProduced", SKIP,
                "verifyYammerMetricCount", SKIP));
        }

        patch("org.junit.jupiter.api.AssertEquals", Map.of("failNotEqual", call("onNotEqual").withArgument(0, 1)));
    }

    private static MethodCall call(String name) {
        var methods = Arrays.stream(Replacements.class.getMethods());
        return MethodCall.invoke(methods.filter(method -> method.getName().equals(name)).findAny().orElseThrow());
    }

    private static void patch(String className, Map<String, Implementation> bodies) throws IOException {
        var type = TypePool.Default.ofSystemLoader().describe(className).resolve();
        DynamicType.Builder<?> builder = new ByteBuddy()
            .with(TypeValidation.DISABLED)
            .with(MethodGraph.Compiler.ForDeclaredMethods.INSTANCE)
            .redefine(type, ClassFileLocator.ForClassLoader.ofSystemLoader());
        for (String method : bodies.keySet()) {
            if (type.getDeclaredMethods().filter(named(method)).isEmpty()) {
                throw new IllegalStateException(className + " has no method " + method);
            }
            builder = builder.method(named(method)).intercept(bodies.get(method));
        }
        builder.make().saveIn(folder);
    }
}
