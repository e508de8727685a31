package standin;

import java.io.*;
import java.nio.file.*;
import java.util.*;
import java.util.regex.Pattern;
import kafka.integration.KafkaServerTestHarness;
import kafka.server.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.test.api.*;
import org.junit.jupiter.api.TestInfo;
import org.junit.jupiter.api.extension.Extension;
import org.opentest4j.AssertionFailedError;

/** The methods that run instead of those that Patches names. */
public class Replacements {
    private static final Pattern ERROR_MESSAGE = Pattern.compile("[eE]rrorMessage=(null|'.*?'(?=, \\w+=|\\)))");
    private static final Pattern RETRYING_METHOD = Pattern.compile("retry|waitFor|waitUntil|tryUntil");
    private static final String UNCLEAN_ELECTIONS = "kafka_controller_controllerstats_uncleanleaderelections_total";

    public static List<Extension> extensions(ClusterConfig config) {
        Inventory.nextConfig = config;
        return List.of(new AnnotatedTests(config));
    }

    public static KRaftQuorumImplementation quorum(QuorumTestHarness test, TestInfo info) {
        return new HarnessTests((KafkaServerTestHarness) test, info, Cluster.current()).quorum();
    }

    public static void killCluster() throws InterruptedException {
        Cluster.current().kill();
    }

    public static void awaitSameMetadata() throws Exception {
        Cluster.current().awaitSameMetadata();
    }

    /** Returns the leaders by partition. */
    public static scala.collection.Map<Integer, Integer> createInternalTopic(String topic) throws Exception {
        Cluster.current().createInternalTopic(topic);
        var leaders = new scala.collection.mutable.HashMap<Integer, Integer>();
        for (var partition : Cluster.current().running().get(0).topic(topic).partitions()) {
            leaders.put(partition.partitionIndex(), partition.leaderId());
        }
        return leaders;
    }

    public static void awaitDeletion(String topic) throws Exception {
        Cluster.current().awaitPartitions(topic, 0);
        var partition = new TopicPartition(topic, 0);
        for (KraftNode node : Cluster.current().running()) {
            Cluster.await("the deletion of the log of " + partition, () -> LogFacade.find(node, partition).isEmpty());
        }
    }

    /** Reads the metric of the extra voter, which these tests have. */
    public static long uncleanElections() throws IOException {
        String metrics = Cluster.current().voters.get(0).httpGet("/metrics");
        String sample = metrics.lines().filter(line -> line.startsWith(UNCLEAN_ELECTIONS)).findAny().orElseThrow();
        return (long) Double.parseDouble(sample.substring(sample.lastIndexOf(' ')));
    }

    /** Without eligible replicas, Kafka lists the last leader as in sync. With them, it is listed as eligible. */
    public static void awaitOnlyEligibleReplica(String topic, int lastLeader) throws InterruptedException {
        Cluster.await("a partition without a leader, in which only " + lastLeader + " is eligible", () -> {
            var topics = Cluster.current().admin().describeTopics(List.of(topic)).allTopicNames().get();
            TopicPartitionInfo partition = topics.get(topic).partitions().get(0);
            List<Integer> eligible = partition.elr().stream().map(Node::id).toList();
            return partition.leader() == null && partition.isr().isEmpty() && eligible.equals(List.of(lastLeader));
        });
    }

    public static boolean hasCleanShutdownFile(File kafkasFile) {
        return Files.exists(cleanShutdownFile(kafkasFile));
    }

    public static void deleteCleanShutdownFile(File kafkasFile) throws IOException {
        Files.delete(cleanShutdownFile(kafkasFile));
    }

    private static Path cleanShutdownFile(File kafkasFile) {
        return kafkasFile.toPath().resolveSibling(".kraft_cleanshutdown");
    }

    /** Lets a test continue to its other assertions if only a sentence differs. The test still counts as failed. */
    public static void onNotEqual(Object expected, Object actual) {
        var error = new AssertionFailedError("expected: <" + expected + "> but was: <" + actual + ">");
        boolean isRetried = Arrays.stream(error.getStackTrace())
            .anyMatch(frame -> RETRYING_METHOD.matcher(frame.getMethodName()).find());
        if (isRetried || !differsInWording(expected, actual)) throw error;
        Runner.current.otherWordings.add(error);
    }

    private static boolean differsInWording(Object expected, Object actual) {
        if (expected instanceof String text) return text.contains(" ");
        var inExpected = ERROR_MESSAGE.matcher("" + expected);
        var inActual = ERROR_MESSAGE.matcher("" + actual);
        return inExpected.find() && inExpected.replaceAll("").equals(inActual.replaceAll(""));
    }
}
