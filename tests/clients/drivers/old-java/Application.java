import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Kafka's Java client 2.8 as the application of test_old_clients.py. */
public class Application {
    public static void main(String[] arguments) {
        String servers = arguments[0];
        String topic = arguments[1];
        int unread = 0;
        Map<String, Object> writing = Map.of("bootstrap.servers", servers, "compression.type", arguments[2], "linger.ms", 1000);
        try (var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer())) {
            for (String batch : Arrays.copyOfRange(arguments, 3, arguments.length)) {
                for (String timestamp : batch.split(",")) {
                    producer.send(new ProducerRecord<>(topic, 0, Long.valueOf(timestamp), null, "v"));
                    unread++;
                }
                producer.flush();
            }
        }
        Map<String, Object> reading = Map.of("bootstrap.servers", servers, "group.id", topic, "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (unread > 0) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println(record.timestamp());
                    unread--;
                }
            }
            consumer.commitSync();
        }
    }
}
