package standin;

import static java.util.stream.Collectors.joining;

import java.io.*;
import java.net.*;
import java.nio.file.Path;
import java.util.*;
import kafka.server.BrokerServer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.message.MetadataResponseData.*;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.security.auth.*;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.IntegrationTestUtils;

/** One node: its settings, its process, and the requests with which the stand-in looks at it. */
class KraftNode {
    /** The settings of each node, unless its test has others. */
    static final Map<String, String> DEFAULTS = Map.ofEntries(
        // The tests expect Kafka's defaults, and that no replica, leader or vote moves by itself.
        Map.entry("auto.create.topics.enable", "true"),
        Map.entry("default.replication.factor", "1"),
        Map.entry("group.share.presets.enable", "false"),
        Map.entry("broker.session.timeout.ms", "9000"),
        Map.entry("auto.replica.moves", "off"),
        Map.entry("controller.quorum.wanted.voters", "0"),
        Map.entry("slow.disk.handover.enable", "false"),
        // Tests write records of 1970. A node first checks retention a second after its start, and Kafka after 30 s.
        Map.entry("log.retention.check.interval.ms", "9000000000000"),
        // Each test has a new cluster, whose start should be cheap.
        Map.entry("log.redo.bytes", "1048576"),
        Map.entry("offsets.topic.num.partitions", "5"),
        Map.entry("transaction.state.log.num.partitions", "5"));
    private static final String STAND_IN_LISTENER = "STANDIN";
    private static int portsUsed;

    final Cluster cluster;
    final int id;
    final Map<String, String> testSettings = new HashMap<>(DEFAULTS);
    final Map<String, Integer> portsByListener = new LinkedHashMap<>();
    /** The port of a listener on which the stand-in has all permissions. */
    final int standInPort;
    final BrokerServer broker = new BrokerFacade(this).create();
    volatile boolean isRunning;
    private final int httpPort = nextPort();
    private final int peerPort = nextPort();
    private final Path folder;
    private ProcessHandle process;

    KraftNode(Cluster cluster, int id, Map<String, String> settings) {
        this.cluster = cluster;
        this.id = id;
        folder = Path.of(cluster.order.folder(), "node-" + id);
        testSettings.putAll(settings);
        testSettings.putAll(cluster.order.settings());
        for (String listener : settings.get("listeners").split(",")) {
            portsByListener.put(listener.split(":")[0].trim(), nextPort());
        }
        portsByListener.remove("CONTROLLER");
        if (hasAcls()) portsByListener.put(STAND_IN_LISTENER, nextPort());
        standInPort = portsByListener.getOrDefault(STAND_IN_LISTENER, portsByListener.values().iterator().next());
    }

    /** All ports of the namespace are free. New ones keep the clients of earlier tests away from this cluster. */
    private static synchronized int nextPort() {
        return 10_000 + portsUsed++ % 20_000;
    }

    boolean hasAcls() {
        return testSettings.containsKey("authorizer.class.name");
    }

    List<File> logDirectories() {
        String paths = testSettings.getOrDefault("log.dirs", testSettings.get("log.dir"));
        if (paths == null) return List.of(folder.resolve("data").toFile());
        return Arrays.stream(paths.split(",")).map(path -> new File(path).getAbsoluteFile()).toList();
    }

    private Map<String, String> settings() {
        var settings = new TreeMap<>(testSettings);
        settings.keySet().removeAll(
            List.of("broker.id", "controller.listener.names", "log.dir", "principal.builder.class", "process.roles"));
        if (hasAcls()) {
            settings.merge("listener.security.protocol.map", "," + STAND_IN_LISTENER + ":PLAINTEXT", String::concat);
            settings.merge("super.users", "User:ANONYMOUS", (users, added) -> users + ";" + added);
        }
        settings.put("node.id", "" + id);
        settings.put("cluster.id", cluster.id);
        settings.put("node.directory", ".");
        settings.put("metadata.log.dir", "metadata");
        settings.put("log.dirs", logDirectories().stream().map(File::toString).collect(joining(",")));
        settings.put("listeners", listeners("127.0.0.1"));
        settings.put("advertised.listeners", listeners("localhost"));
        settings.put("http.listeners", "http://127.0.0.1:" + httpPort);
        settings.put("peer.listeners", "127.0.0.1:" + peerPort);
        settings.put("controller.quorum.voters",
            cluster.voters.stream().map(voter -> voter.id + "@127.0.0.1:" + voter.peerPort).collect(joining(",")));
        return settings;
    }

    private String listeners(String host) {
        return portsByListener.entrySet().stream()
            .map(listener -> listener.getKey() + "://" + host + ":" + listener.getValue())
            .collect(joining(","));
    }

    /** Asks the test's principal builder, which a node can't run, who the clients of each listener are. */
    private Map<String, String> principalsByListener() throws ClassNotFoundException {
        var principals = new HashMap<String, String>();
        String className = testSettings.get("principal.builder.class");
        if (className == null) return principals;
        var builder = Utils.newInstance(className, KafkaPrincipalBuilder.class);
        for (String listener : portsByListener.keySet()) {
            if (listener.equals(STAND_IN_LISTENER)) continue;
            var context = new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), listener);
            KafkaPrincipal principal = builder.build(context);
            if (!principal.equals(KafkaPrincipal.ANONYMOUS)) principals.put(listener, principal.toString());
        }
        return principals;
    }

    void launch() throws Exception {
        if (cluster.isKilled) throw new IllegalStateException("the test has ended");
        if (isRunning) return;
        var order = Map.of(
            "folder", folder.toString(),
            "settings", settings(),
            "is_broker", cluster.brokers.containsKey(id) || cluster.order.extraVoter().equals("unchanged"),
            "principals", principalsByListener());
        synchronized (cluster.starter) {
            cluster.starter.outputWriter().append(Runner.JSON.writeValueAsString(order) + "\n").flush();
            process = ProcessHandle.of(Long.parseLong(cluster.starter.inputReader().readLine())).orElseThrow();
        }
        isRunning = true;
    }

    /** Waits until all running brokers list this one. */
    void awaitReady() throws InterruptedException {
        for (KraftNode other : cluster.running()) {
            Cluster.await("the start of node " + id, () -> {
                if (!process.isAlive()) throw new AssertionError("node " + id + " has not started");
                return other.metadata(List.of()).brokersById().containsKey(id);
            });
        }
    }

    void start() throws Exception {
        cluster.start();
        launch();
        awaitReady();
    }

    /** A node always hands over its partitions at SIGTERM, so it is killed if the test wants no controlled shutdown. */
    void stop() throws InterruptedException {
        markStopped();
        if ("false".equals(testSettings.get("controlled.shutdown.enable"))) {
            process.destroyForcibly();
        } else {
            process.destroy();
        }
        awaitExit();
    }

    void kill() {
        markStopped();
        if (process != null) process.destroyForcibly();
    }

    private void markStopped() {
        if (isRunning && !process.isAlive()) cluster.problems.add("node " + id + " has ended by itself");
        isRunning = false;
    }

    void awaitExit() throws InterruptedException {
        Cluster.await("the exit of node " + id, () -> process == null || !process.isAlive());
    }

    <T extends AbstractResponse> T send(AbstractRequest request) throws IOException {
        try (var socket = new Socket("127.0.0.1", standInPort)) {
            socket.setSoTimeout(20_000);
            socket.setTcpNoDelay(true);
            return IntegrationTestUtils.sendAndReceive(request, socket);
        }
    }

    String httpGet(String path) throws IOException {
        try (var body = URI.create("http://127.0.0.1:" + httpPort + path).toURL().openStream()) {
            return new String(body.readAllBytes());
        }
    }

    /** Kraft reports its position in the metadata log as the epoch of the features. */
    long appliedIndex() throws IOException {
        return this.<ApiVersionsResponse>send(new ApiVersionsRequest.Builder().build()).data().finalizedFeaturesEpoch();
    }

    /** Null means all topics. Tests also read the metadata of a stopped broker, and get that of a running one. */
    MetadataResponse metadata(List<String> topics) throws IOException {
        KraftNode source = isRunning ? this : cluster.running().get(0);
        return source.send(new MetadataRequest.Builder(topics, false).build());
    }

    MetadataResponseTopic topic(String name) throws IOException {
        return metadata(List.of(name)).data().topics().find(name);
    }

    Optional<MetadataResponsePartition> partition(TopicPartition wanted) throws IOException {
        return topic(wanted.topic()).partitions().stream()
            .filter(partition -> partition.partitionIndex() == wanted.partition())
            .findAny();
    }
}
