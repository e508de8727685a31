// A worker of a share group. It accepts each job, unless the job's header `verdict` says RELEASE or REJECT.

import java.io.FileOutputStream;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.StringDeserializer;

class Worker {
    static Object start(Map<String, Object> common, String group, String topic, String path, int count, long runMs) throws IOException {
        Map<String, Object> settings = new HashMap<>(common);
        settings.putAll(Map.of("group.id", group, "max.poll.records", count, "share.acknowledgement.mode", "explicit"));
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        FileOutputStream file = new FileOutputStream(path, true);
        new Thread(() -> {
            try {
                consumer.subscribe(List.of(topic));
                while (true) work(consumer, file, runMs);
            } catch (Exception error) {
                error.printStackTrace();
                Runtime.getRuntime().halt(1);
            }
        }).start();
        return null;
    }

    private static void work(KafkaShareConsumer<String, String> consumer, FileOutputStream file, long runMs) throws Exception {
        ConsumerRecords<String, String> records = consumer.poll(Duration.ofSeconds(1));
        if (records.isEmpty()) return;
        note(file, "got", records);
        Thread.sleep(runMs);
        note(file, "done", records);
        records.forEach(job -> consumer.acknowledge(job, verdict(job)));
        if (consumer.commitSync().values().stream().noneMatch(Optional::isPresent)) note(file, "accepted", records);
    }

    private static AcknowledgeType verdict(ConsumerRecord<String, String> job) {
        Header header = job.headers().lastHeader("verdict");
        return header == null ? AcknowledgeType.ACCEPT : AcknowledgeType.valueOf(new String(header.value()));
    }

    private static void note(FileOutputStream file, String event, ConsumerRecords<String, String> records) throws IOException {
        for (ConsumerRecord<String, String> one : records) {
            long pid = ProcessHandle.current().pid();
            file.write((event + " " + one.value() + " " + pid + " " + System.currentTimeMillis() + "\n").getBytes());
        }
    }
}
