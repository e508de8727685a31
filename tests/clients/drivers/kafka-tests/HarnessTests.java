package standin;

import java.util.*;
import kafka.integration.KafkaServerTestHarness;
import kafka.server.*;
import kafka.utils.TestInfoUtils;
import org.junit.jupiter.api.TestInfo;
import scala.jdk.javaapi.CollectionConverters;

/** Gives a cluster to one of the older Scala tests, which inherit it from KafkaServerTestHarness. */
record HarnessTests(KafkaServerTestHarness test, TestInfo info, Cluster cluster) {
    KRaftQuorumImplementation quorum() {
        return new Facade<>(KRaftQuorumImplementation.class)
            .returns("clusterId", call -> cluster.id)
            .returns("controllerServer", call -> ControllerFacade.create(cluster))
            .returns("createBroker", call -> createBroker(call.getArgument(0), call.getArgument(2)))
            .does("shutdown", call -> cluster.kill())
            .create();
    }

    private KafkaBroker createBroker(KafkaConfig config, boolean starts) throws Exception {
        if (!cluster.isStarted) startAll();
        KraftNode node = cluster.brokers.get(config.nodeId());
        if (node == null || !node.isRunning) node = cluster.addBroker(config.nodeId(), settings(config));
        if (starts) node.start();
        return node.broker;
    }

    /** The harness starts its brokers one by one, but the first of three voters can't become ready alone. */
    private void startAll() throws Exception {
        for (KafkaConfig config : CollectionConverters.asJava(test.configs())) {
            cluster.addBroker(config.nodeId(), settings(config));
        }
        cluster.start();
        if (!TestInfoUtils.isTransactionV2Enabled(info)) cluster.lowerFeature("transaction.version", (short) 1);
    }

    /** A node is both a controller and a broker, so it gets the settings of both. */
    private Map<String, String> settings(KafkaConfig config) {
        var settings = new HashMap<String, String>();
        test.kraftControllerConfigs(info).head().forEach((key, value) -> settings.put("" + key, "" + value));
        config.originals().forEach((key, value) -> settings.put(key, "" + value));
        return settings;
    }
}
