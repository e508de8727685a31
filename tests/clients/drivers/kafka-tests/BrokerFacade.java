package standin;

import java.io.IOException;
import java.util.*;
import java.util.concurrent.CompletableFuture;
import kafka.cluster.Partition;
import kafka.network.SocketServer;
import kafka.server.*;
import org.apache.kafka.clients.admin.ConfigEntry.ConfigSource;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.*;
import org.apache.kafka.server.BrokerLifecycleManager;
import org.mockito.invocation.InvocationOnMock;
import scala.Option;
import scala.jdk.javaapi.*;

/** Kafka's tests call the objects inside a broker. These look the same, and get their facts from a node. */
class BrokerFacade {
    private final KraftNode node;
    private KafkaConfig config;

    BrokerFacade(KraftNode node) {
        this.node = node;
    }

    BrokerServer create() {
        return new Facade<>(BrokerServer.class)
            .does("startup", call -> node.start())
            .does("shutdown", call -> node.cluster.stop(node))
            .does("awaitShutdown", call -> node.awaitExit())
            .returns("isShutdown", call -> !node.isRunning)
            .returns("brokerState", call -> node.isRunning ? BrokerState.RUNNING : BrokerState.SHUTTING_DOWN)
            .returns("config", call -> config())
            .returns("clusterId", call -> node.cluster.id)
            .returns("boundPort", this::port)
            .returns("socketServer", call -> new Facade<>(SocketServer.class).returns("boundPort", this::port).create())
            .returns("dataPlaneRequestProcessor", call -> requestProcessor())
            .returns("authorizerPlugin", call -> ControllerFacade.authorizerPlugin(node.cluster))
            .returns("lifecycleManager", call -> lifecycleManager())
            .returns("groupCoordinator", call -> groupCoordinator())
            .returns("metadataCache", call -> metadataCache())
            .returns("replicaManager", call -> replicaManager())
            .returns("logManager", this::logManager)
            .create();
    }

    private int port(InvocationOnMock call) {
        return node.portsByListener.get(call.<ListenerName>getArgument(0).value());
    }

    /** Returns the test's own settings, with those that Kafka's parser demands. */
    private synchronized KafkaConfig config() {
        if (config != null) return config;
        var settings = new HashMap<>(node.testSettings);
        settings.put("node.id", "" + node.id);
        settings.put("process.roles", "broker");
        settings.put("controller.listener.names", "CONTROLLER");
        settings.put("controller.quorum.voters", "9999@localhost:1");
        // Tests derive the API versions and the epochs that they expect from these, so they must describe Kraft.
        settings.put("unstable.api.versions.enable", "false");
        settings.putIfAbsent("group.consumer.assignment.interval.ms", "0");
        config = new KafkaConfig(settings, false);
        return config;
    }

    private KafkaApis requestProcessor() {
        return new Facade<>(KafkaApis.class)
            .returns("brokerId", call -> node.id)
            .returns("clusterId", call -> node.cluster.id)
            .returns("isConsumerGroupProtocolEnabled", call -> true)
            .returns("metadataCache", call -> metadataCache())
            .returns("authorizerPlugin", call -> ControllerFacade.authorizerPlugin(node.cluster))
            .create();
    }

    /** The start of a node has already waited until it is unfenced. */
    private BrokerLifecycleManager lifecycleManager() {
        return new Facade<>(BrokerLifecycleManager.class)
            .returns("initialUnfenceFuture", call -> CompletableFuture.completedFuture(null))
            .create();
    }

    private GroupCoordinator groupCoordinator() {
        return new Facade<>(GroupCoordinator.class)
            .returns("groupMetadataTopicConfigs", call -> new Properties())
            .create();
    }

    private KRaftMetadataCache metadataCache() {
        return new Facade<>(KRaftMetadataCache.class)
            .returns("contains", call -> contains(call.getArgument(0)))
            .returns("config", call -> topicSettings(call.getArgument(0)))
            .returns("numPartitions", call -> partitionCount(call.getArgument(0)))
            .returns("getTopicId", call -> node.topic(call.getArgument(0)).topicId())
            .returns("getAliveBrokerNodes", call -> List.copyOf(liveBrokers().values()))
            .returns("hasAliveBroker", call -> liveBrokers().containsKey(call.getArgument(0)))
            .returns("getPartitionReplicaEndpoints", call -> liveReplicas(call.getArgument(0)))
            .returns("getPartitionLeaderEndpoint", call -> leader(partitionOf(call)))
            .returns("getLeaderAndIsr", call -> node.partition(partitionOf(call)).map(state -> new LeaderAndIsr(
                state.leaderId(), state.leaderEpoch(), state.isrNodes(), LeaderRecoveryState.RECOVERED, 0)))
            .create();
    }

    private Properties topicSettings(ConfigResource topic) throws Exception {
        var settings = new Properties();
        for (var entry : node.cluster.admin().describeConfigs(List.of(topic)).all().get().get(topic).entries()) {
            if (entry.source() == ConfigSource.DYNAMIC_TOPIC_CONFIG) settings.put(entry.name(), entry.value());
        }
        return settings;
    }

    private static TopicPartition partitionOf(InvocationOnMock call) {
        return new TopicPartition(call.getArgument(0), call.getArgument(1));
    }

    private boolean contains(Object topicOrPartition) throws IOException {
        if (topicOrPartition instanceof TopicPartition partition) return node.partition(partition).isPresent();
        return partitionCount((String) topicOrPartition).isPresent();
    }

    private Optional<Integer> partitionCount(String topic) throws IOException {
        return Optional.of(node.topic(topic).partitions().size()).filter(count -> count > 0);
    }

    private Map<Integer, Node> liveBrokers() throws IOException {
        return node.metadata(List.of()).brokersById();
    }

    private Map<Integer, Node> liveReplicas(TopicPartition partition) throws IOException {
        var brokers = new HashMap<>(liveBrokers());
        brokers.keySet().retainAll(node.partition(partition).orElseThrow().replicaNodes());
        return brokers;
    }

    private Optional<Node> leader(TopicPartition partition) throws IOException {
        var brokers = liveBrokers();
        return node.partition(partition).map(state -> brokers.getOrDefault(state.leaderId(), Node.noNode()));
    }

    private ReplicaManager replicaManager() {
        return new Facade<>(ReplicaManager.class)
            .returns("metadataCache", call -> metadataCache())
            .returns("logManager", this::logManager)
            .returns("getLog", call -> LogFacade.find(node, call.getArgument(0)))
            .returns("localLog", call -> LogFacade.find(node, call.getArgument(0)))
            .returns("onlinePartition", call -> replica(call.getArgument(0)))
            .create();
    }

    /** Kafka 4.3 has this class in Scala, and 4.4 has it in Java. */
    private Object logManager(InvocationOnMock getter) {
        Class<?> type = getter.getMethod().getReturnType();
        if (type.getName().equals("kafka.log.LogManager")) {
            return new Facade<>(type)
                .returns("getLog", call -> LogFacade.find(node, call.getArgument(0)))
                .returns("liveLogDirs", call -> CollectionConverters.asScala(node.logDirectories()))
                .create();
        }
        return new Facade<>(type)
            .returns("getLog", call -> OptionConverters.toJava(LogFacade.find(node, call.getArgument(0))))
            .returns("liveLogDirs", call -> node.logDirectories())
            .create();
    }

    private Option<Partition> replica(TopicPartition partition) throws IOException {
        var state = node.partition(partition).orElse(null);
        if (!node.isRunning || state == null || !state.replicaNodes().contains(node.id)) return Option.empty();
        boolean isLeader = state.leaderId() == node.id;
        return Option.apply(new Facade<>(Partition.class)
            .returns("leaderLogIfLocal", call -> isLeader ? LogFacade.find(node, partition) : Option.empty())
            .returns("leaderIdIfLocal", call -> isLeader ? Option.apply(node.id) : Option.empty())
            .returns("leaderReplicaIdOpt", call -> Option.apply(state.leaderId()))
            .returns("getLeaderEpoch", call -> state.leaderEpoch())
            .create());
    }
}
