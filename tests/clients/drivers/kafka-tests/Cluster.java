package standin;

import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.internals.Topic;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.requests.FindCoordinatorRequest.CoordinatorType;

/** The Kraft nodes of one test: a node for each of its brokers, and an extra voter if it needs that. */
class Cluster {
    private static final int EXTRA_VOTER_ID = 3000;
    private static final Duration WAIT_MAX = Duration.ofSeconds(60);

    final String id = Uuid.randomUuid().toString();
    final Runner.Order order;
    final Process starter;
    final Map<Integer, KraftNode> brokers = new ConcurrentSkipListMap<>();
    final List<KraftNode> voters = new ArrayList<>();
    /** What fails the suite, even if the test passes or is expected to fail. */
    final List<String> problems = new Vector<>();
    volatile boolean isStarted;
    volatile boolean isKilled;
    private Admin admin;

    Cluster(Runner.Order order, Process starter) {
        this.order = order;
        this.starter = starter;
    }

    static Cluster current() {
        return Runner.current.cluster;
    }

    /** Polls the condition. An exception counts as "not yet", and an Error ends the wait. */
    static void await(String what, Callable<Boolean> condition) throws InterruptedException {
        long deadlineNs = System.nanoTime() + WAIT_MAX.toNanos();
        Exception last = null;
        while (System.nanoTime() < deadlineNs) {
            try {
                if (condition.call()) return;
            } catch (InterruptedException error) {
                throw error;
            } catch (Exception error) {
                last = error;
            }
            Thread.sleep(80);
        }
        throw new AssertionError("the stand-in has timed out waiting for " + what, last);
    }

    KraftNode addBroker(int nodeId, Map<String, String> settings) {
        brokers.put(nodeId, new KraftNode(this, nodeId, settings));
        return brokers.get(nodeId);
    }

    /** Starts the brokers that have been added. Three of them vote, or the first if there are fewer. */
    void start() throws Exception {
        if (isStarted) return;
        isStarted = true;
        var nodes = new ArrayList<>(brokers.values());
        if (order.hasExtraVoter()) {
            var settings = new HashMap<>(nodes.get(0).testSettings);
            settings.keySet().removeAll(List.of("log.dir", "log.dirs"));
            voters.add(new KraftNode(this, EXTRA_VOTER_ID, settings));
            voters.get(0).launch();
        } else {
            voters.addAll(nodes.subList(0, nodes.size() >= 3 ? 3 : 1));
        }
        for (KraftNode node : nodes) node.launch();
        for (KraftNode node : nodes) node.awaitReady();
    }

    /** Stops a broker. The check ignores which brokers vote, because many tests stop one that chance has chosen. */
    void stop(KraftNode node) throws InterruptedException {
        if (!node.isRunning) return;
        int stopped = brokers.size() - running().size() + 1;
        boolean mayLoseQuorum = brokers.size() > 1 && 2 * stopped > voters.size();
        if (mayLoseQuorum && !order.hasExtraVoter()) {
            String problem = "the test may stop most voters: give it an extra voter in adjustments.toml";
            problems.add(problem);
            throw new AssertionError(problem);
        }
        node.stop();
    }

    void kill() throws InterruptedException {
        isKilled = true;
        if (admin != null) admin.close(Duration.ZERO);
        var nodes = new HashSet<>(voters);
        nodes.addAll(brokers.values());
        for (KraftNode node : nodes) node.kill();
        for (KraftNode node : nodes) node.awaitExit();
    }

    List<KraftNode> running() {
        return brokers.values().stream().filter(node -> node.isRunning).toList();
    }

    synchronized Admin admin() {
        if (admin == null) {
            var addresses = brokers.values().stream().map(node -> "localhost:" + node.standInPort).toList();
            admin = Admin.create(Map.of("bootstrap.servers", addresses));
        }
        return admin;
    }

    /** Waits until each running broker has applied all metadata that any of them has now. */
    void awaitSameMetadata() throws Exception {
        var indexes = new ArrayList<Long>();
        for (KraftNode node : running()) indexes.add(node.appliedIndex());
        for (KraftNode node : running()) {
            await("the metadata on node " + node.id, () -> node.appliedIndex() >= Collections.max(indexes));
        }
    }

    void awaitPartitions(String topic, int count) throws Exception {
        for (KraftNode node : running()) {
            await(count + " partitions of " + topic, () -> node.topic(topic).partitions().size() == count);
        }
    }

    /** No client may create an internal topic, but Kraft creates it when a client looks for a coordinator. */
    void createInternalTopic(String topic) throws Exception {
        var type = topic.equals(Topic.GROUP_METADATA_TOPIC_NAME) ? CoordinatorType.GROUP : CoordinatorType.TRANSACTION;
        var data = new FindCoordinatorRequestData().setKey("stand-in").setKeyType(type.id());
        var request = new FindCoordinatorRequest.Builder(data).build((short) 3);
        for (KraftNode node : running()) {
            await(topic, () -> !node.<FindCoordinatorResponse>send(request).hasError());
        }
        AbstractRequest listing = type == CoordinatorType.GROUP
            ? new ListGroupsRequest.Builder(new ListGroupsRequestData()).build()
            : new ListTransactionsRequest.Builder(new ListTransactionsRequestData()).build();
        for (KraftNode node : running()) {
            await("the coordinators of " + topic, () -> node.send(listing).errorCounts().containsKey(Errors.NONE));
        }
    }

    void lowerFeature(String feature, short level) throws Exception {
        var update = new FeatureUpdate(level, FeatureUpdate.UpgradeType.SAFE_DOWNGRADE);
        admin().updateFeatures(Map.of(feature, update)).all().get();
        awaitSameMetadata();
    }
}
