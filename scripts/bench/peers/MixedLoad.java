// The clients of mixed_load.py. The arguments are the port, the file of the cluster's certificate authority, the topic
// (which is also the user's name), and whether the first producer uses transactions.
//
// The first line of the input is the password. Each further line asks for a run: its seconds, the seconds of a tick, and
// the records of each producer in a tick. The run ends when both groups have read all records. The line that answers it
// has the number of records, the number of all requests of the producers, and the seconds that the run took.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class MixedLoad {
    static final int PRODUCERS = 4;
    static final int TRANSACTION_TICKS = 5;
    static final int KEY_BYTES = 8;
    static final int VALUE_BYTES = 200;
    static final long READ_NANOS_MAX = 120_000_000_000L;
    static final AtomicLong WRITTEN = new AtomicLong();

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error + ", caused by " + error.getCause()));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        String topic = arguments[2];
        Map<String, Object> login = login(arguments[0], arguments[1], topic, input.readLine());
        List<Writer> writers = new ArrayList<>();
        for (int number = 0; number < PRODUCERS; number++) {
            writers.add(new Writer(login, topic, number, number == 0 && Boolean.parseBoolean(arguments[3])));
        }
        List<AtomicLong> read = List.of(group(login, topic, "read_uncommitted"), group(login, topic, "read_committed"));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            long nanos = (long) (1e9 * Double.parseDouble(words[0]));
            long tickNanos = (long) (1e9 * Double.parseDouble(words[1]));
            System.out.println(run(writers, read, nanos, tickNanos, Integer.parseInt(words[2])));
        }
        System.exit(0);
    }

    static void fail(String text) {
        System.out.println(text);
        Runtime.getRuntime().halt(1);
    }

    static Map<String, Object> login(String port, String authority, String user, String password) {
        String module = "org.apache.kafka.common.security.scram.ScramLoginModule";
        return Map.of(
            "bootstrap.servers", "localhost:" + port,
            "security.protocol", "SASL_SSL",
            "ssl.truststore.type", "PEM",
            "ssl.truststore.location", authority,
            "sasl.mechanism", "SCRAM-SHA-512",
            "sasl.jaas.config", module + " required username=\"" + user + "\" password=\"" + password + "\";");
    }

    static String run(List<Writer> writers, List<AtomicLong> read, long nanos, long tickNanos, int tickRecords)
            throws InterruptedException {
        long writtenBefore = WRITTEN.get();
        long requestsBefore = requests(writers);
        long began = System.nanoTime();
        List<Thread> threads = new ArrayList<>();
        for (Writer writer : writers) {
            Thread thread = new Thread(() -> writer.write(began, nanos, tickNanos, tickRecords));
            threads.add(thread);
            thread.start();
        }
        for (Thread thread : threads) {
            thread.join();
        }
        for (AtomicLong count : read) {
            while (count.get() < WRITTEN.get() && System.nanoTime() - began < nanos + READ_NANOS_MAX) {
                Thread.sleep(5);
            }
            if (count.get() != WRITTEN.get()) {
                fail("a group has read " + count + " of " + WRITTEN + " records");
            }
        }
        double took = (System.nanoTime() - began) / 1e9;
        return (WRITTEN.get() - writtenBefore) + " " + (requests(writers) - requestsBefore) + " " + took;
    }

    static long requests(List<Writer> writers) {
        return writers.stream()
            .flatMap(writer -> writer.producer.metrics().values().stream())
            .filter(metric -> metric.metricName().group().equals("producer-metrics"))
            .filter(metric -> metric.metricName().name().equals("request-total"))
            .mapToLong(metric -> ((Number) metric.metricValue()).longValue())
            .sum();
    }

    // Starts the only member of a group, and returns the count of the records that it has read.
    static AtomicLong group(Map<String, Object> login, String topic, String isolation) {
        Map<String, Object> settings = new HashMap<>(login);
        settings.put("group.id", topic + "-" + isolation);
        settings.put("isolation.level", isolation);
        settings.put("auto.offset.reset", "earliest");
        settings.put("auto.commit.interval.ms", 1000);
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic));
        AtomicLong count = new AtomicLong();
        new Thread(() -> {
            while (true) {
                count.addAndGet(consumer.poll(Duration.ofSeconds(1)).count());
            }
        }).start();
        return count;
    }

    static class Writer {
        final KafkaProducer<byte[], byte[]> producer;
        final String topic;
        final boolean isTransactional;
        final Random random;

        Writer(Map<String, Object> login, String topic, int number, boolean isTransactional) {
            this.topic = topic;
            this.isTransactional = isTransactional;
            random = new Random(number);
            Map<String, Object> settings = new HashMap<>(login);
            // Only the flush at the end of a tick sends records, so a request has the same size on every server.
            settings.put("linger.ms", 10_000);
            if (isTransactional) {
                settings.put("transactional.id", topic + "-writer");
            }
            producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
            if (isTransactional) {
                producer.initTransactions();
            }
        }

        // With a pace, the number of ticks is fixed, and each sends at a random moment. Without one, the time is fixed.
        void write(long began, long nanos, long tickNanos, int tickRecords) {
            boolean isOver = false;
            for (int tick = 0; !isOver; tick++) {
                long due = began + (long) ((tick + random.nextDouble()) * tickNanos);
                while (System.nanoTime() < due) {
                    LockSupport.parkNanos(due - System.nanoTime());
                }
                if (isTransactional && tick % TRANSACTION_TICKS == 0) {
                    producer.beginTransaction();
                }
                send(tickRecords);
                isOver = tickNanos > 0 ? (tick + 1) * tickNanos >= nanos : System.nanoTime() - began >= nanos;
                if (isTransactional && (isOver || (tick + 1) % TRANSACTION_TICKS == 0)) {
                    producer.commitTransaction();
                }
            }
        }

        void send(int records) {
            for (int count = 0; count < records; count++) {
                producer.send(new ProducerRecord<>(topic, bytes(KEY_BYTES), bytes(VALUE_BYTES)), (written, error) -> {
                    if (error != null) {
                        fail("a record was not written: " + error);
                    }
                    WRITTEN.incrementAndGet();
                });
            }
            producer.flush();
        }

        byte[] bytes(int count) {
            byte[] bytes = new byte[count];
            random.nextBytes(bytes);
            return bytes;
        }
    }
}
