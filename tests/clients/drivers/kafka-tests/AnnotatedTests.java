package standin;

import static java.util.stream.Collectors.joining;

import java.io.IOException;
import java.nio.file.*;
import java.util.*;
import java.util.stream.IntStream;
import org.apache.kafka.common.internals.Topic;
import org.apache.kafka.common.test.*;
import org.apache.kafka.common.test.api.*;
import org.junit.jupiter.api.extension.*;

/** Gives a cluster to a test that asks for it with an annotation such as ClusterTest. */
record AnnotatedTests(ClusterConfig config) implements BeforeEachCallback, ParameterResolver {
    @Override
    public void beforeEach(ExtensionContext context) throws Exception {
        for (int nodeId = 0; nodeId < config.numBrokers(); nodeId++) {
            Cluster.current().addBroker(nodeId, settings(nodeId));
        }
        if (config.isAutoStart()) start(Cluster.current());
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == ClusterInstance.class;
    }

    @Override
    public ClusterInstance resolveParameter(ParameterContext parameter, ExtensionContext context) {
        Cluster cluster = Cluster.current();
        return new Facade<>(ClusterInstance.class)
            .returns("type", call -> cluster.order.hasExtraVoter() ? Type.KRAFT : Type.CO_KRAFT)
            .returns("config", call -> config)
            .returns("clusterId", call -> cluster.id)
            .returns("clientListener", call -> config.brokerListenerName())
            .returns("controllerListenerName", call -> config.controllerListenerName())
            .returns("bootstrapServers", call -> bootstrapServers(cluster))
            .returns("setClientSslConfig", call -> call.getArgument(0))  // no cluster has TLS
            .returns("brokers", call -> brokers(cluster))
            .returns("controllers", call -> controllers(cluster))
            .returns("controllerIds", call -> controllers(cluster).keySet())
            .returns("started", call -> cluster.isStarted)
            .returns("stopped", call -> cluster.isKilled)
            .does("start", call -> start(cluster))
            .does("stop", call -> cluster.kill())
            .does("startBroker", call -> cluster.brokers.get(call.getArgument(0)).start())
            .does("shutdownBroker", call -> cluster.stop(cluster.brokers.get(call.getArgument(0))))
            .does("waitForReadyBrokers", call -> cluster.awaitSameMetadata())
            .does("ensureConsistentMetadata", call -> cluster.awaitSameMetadata())
            .does("waitTopicDeletion", call -> Replacements.awaitDeletion(call.getArgument(0)))
            .does("waitTopicCreation", call -> awaitCreation(cluster, call.getArgument(0), call.getArgument(1)))
            .create();
    }

    private Map<String, String> settings(int nodeId) throws IOException {
        String listener = config.brokerListenerName().value();
        String protocol = config.brokerSecurityProtocol().name;
        Path folder = Path.of(Cluster.current().order.folder());
        var settings = new HashMap<String, String>();
        settings.put("listeners", listener + "://localhost:0");
        settings.put("inter.broker.listener.name", listener);
        settings.put("listener.security.protocol.map", "CONTROLLER:PLAINTEXT," + listener + ":" + protocol);
        settings.put("offsets.topic.replication.factor", "" + Math.min(3, config.numBrokers()));
        settings.put("log.dirs", IntStream.range(0, config.numDisksPerBroker())
            .mapToObj(disk -> folder + "/node-" + nodeId + "/data" + disk)
            .collect(joining(",")));
        if (protocol.startsWith("SASL")) {
            Path users = Files.createDirectories(folder.resolve("users"));
            Files.writeString(users.resolve(JaasUtils.KAFKA_PLAIN_ADMIN), JaasUtils.KAFKA_PLAIN_ADMIN_PASSWORD);
            Files.writeString(users.resolve(JaasUtils.KAFKA_PLAIN_USER1), JaasUtils.KAFKA_PLAIN_USER1_PASSWORD);
            settings.put("first.users.directory", users.toString());
            settings.put("super.users", "User:" + JaasUtils.KAFKA_PLAIN_ADMIN);
            settings.put("sasl.enabled.mechanisms", "PLAIN");
            settings.put("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
        }
        settings.putAll(config.serverProperties());
        settings.putAll(config.perServerOverrideProperties().getOrDefault(nodeId, Map.of()));
        return settings;
    }

    private void start(Cluster cluster) throws Exception {
        cluster.start();
        for (var wanted : config.features().entrySet()) {
            if (wanted.getValue() < wanted.getKey().latestProduction()) {
                cluster.lowerFeature(wanted.getKey().featureName(), wanted.getValue());
            }
        }
    }

    private String bootstrapServers(Cluster cluster) {
        return cluster.brokers.values().stream()
            .map(node -> "localhost:" + node.portsByListener.get(config.brokerListenerName().value()))
            .collect(joining(","));
    }

    private static Map<Integer, Object> brokers(Cluster cluster) {
        var brokers = new TreeMap<Integer, Object>();
        cluster.brokers.forEach((nodeId, node) -> brokers.put(nodeId, node.broker));
        return brokers;
    }

    private static Map<Integer, Object> controllers(Cluster cluster) {
        var controllers = new TreeMap<Integer, Object>();
        cluster.voters.forEach(voter -> controllers.put(voter.id, ControllerFacade.create(cluster)));
        return controllers;
    }

    private static void awaitCreation(Cluster cluster, String topic, int partitions) throws Exception {
        if (topic.equals(Topic.GROUP_METADATA_TOPIC_NAME)) {
            cluster.createInternalTopic(topic);
        } else {
            cluster.awaitPartitions(topic, partitions);
        }
    }
}
