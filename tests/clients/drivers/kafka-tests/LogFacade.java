package standin;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.*;
import java.nio.file.*;
import java.util.*;
import java.util.regex.Pattern;
import org.apache.kafka.clients.admin.ProducerState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.storage.internals.log.*;
import scala.Option;

/** Shows one replica as Kafka's log object, for reading only. */
record LogFacade(KraftNode node, TopicPartition partition, File folder) {
    static Option<UnifiedLog> find(KraftNode node, TopicPartition partition) {
        String nameWithTopicId = Pattern.quote(partition + ".") + "[\\w-]{22}";
        for (File directory : node.logDirectories()) {
            File[] folders = directory.listFiles(folder -> folder.getName().matches(nameWithTopicId));
            if (folders.length > 0) return Option.apply(new LogFacade(node, partition, folders[0]).create());
        }
        return Option.empty();
    }

    private UnifiedLog create() {
        return new Facade<>(UnifiedLog.class)
            .returns("dir", call -> folder)
            .returns("logStartOffset", call -> offset("log_start_offset", "log-start-offset-checkpoint"))
            .returns("highWatermark", call -> offset("high_watermark", "replication-offset-checkpoint"))
            .returns("logEndOffset", call -> offset("log_end_offset", "recovery-point-offset-checkpoint"))
            .returns("producerStateManager", call -> producers())
            .create();
    }

    /** Asks the HTTP API. It knows only the end of a follower's log, so the rest comes from the follower's files. */
    private long offset(String field, String checkpointName) throws IOException {
        String path = "/v3/clusters/%s/topics/%s/partitions/%d/replicas/%d"
            .formatted(node.cluster.id, partition.topic(), partition.partition(), node.id);
        JsonNode offset = Runner.JSON.readTree(node.httpGet(path)).get(field);
        if (!offset.isNull()) return offset.asLong();
        Path checkpoint = folder.toPath().resolveSibling(checkpointName);
        if (!Files.exists(checkpoint)) return 0;
        String key = node.topic(partition.topic()).topicId() + " " + partition.partition() + " ";
        for (String line : Files.readAllLines(checkpoint)) {
            if (line.startsWith(key)) return Long.parseLong(line.split(" ")[2]);
        }
        return 0;
    }

    private ProducerStateManager producers() {
        return new Facade<>(ProducerStateManager.class).returns("activeProducers", call -> activeProducers()).create();
    }

    private Map<Long, ProducerStateEntry> activeProducers() throws Exception {
        var described = node.cluster.admin().describeProducers(List.of(partition)).partitionResult(partition).get();
        var entries = new HashMap<Long, ProducerStateEntry>();
        for (ProducerState producer : described.activeProducers()) {
            entries.put(producer.producerId(), new Facade<>(ProducerStateEntry.class)
                .returns("producerId", call -> producer.producerId())
                .returns("producerEpoch", call -> (short) producer.producerEpoch())
                .create());
        }
        return entries;
    }
}
