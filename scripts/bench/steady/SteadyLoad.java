// The load of latency.py: Java's producer writes records of 1 KiB at a fixed rate, and a group consumer reads them.
//
// The arguments are the port, the topic, the records a second and a file. Each line of the input asks for a run of so many
// seconds. After the run, the file has each record's microseconds from its due time to its arrival, as native ints, and
// the line "done" is printed. Any other line is an error. Runs share the clients, so that the first ones warm them up.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class SteadyLoad {
    static final long PAUSE_NS = 500_000;
    static final long LAST_RECORD_S_MAX = 120;

    record Run(int[] latenciesUs, CountDownLatch missing, int perSecond, long beganNs) {
        long dueNs(int number) {
            return beganNs + number * 1_000_000_000L / perSecond;
        }
    }

    static volatile Run current;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error.toString()));
        String servers = "127.0.0.1:" + arguments[0], topic = arguments[1];
        int perSecond = Integer.parseInt(arguments[2]);
        new Thread(() -> consume(servers, topic)).start();
        Map<String, Object> settings = Map.of("bootstrap.servers", servers);
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            int count = perSecond * Integer.parseInt(line);
            current = new Run(new int[count], new CountDownLatch(count), perSecond, System.nanoTime());
            produce(producer, topic, current);
            if (!current.missing.await(LAST_RECORD_S_MAX, TimeUnit.SECONDS)) {
                fail(current.missing.getCount() + " records have not arrived");
            }
            ByteBuffer bytes = ByteBuffer.allocate(4 * count).order(ByteOrder.nativeOrder());
            bytes.asIntBuffer().put(current.latenciesUs);
            Files.write(Path.of(arguments[3]), bytes.array());
            System.out.println("done");
        }
        Runtime.getRuntime().halt(0);
    }

    static void produce(KafkaProducer<byte[], byte[]> producer, String topic, Run run) {
        byte[] value = new byte[1024];
        new Random(0).nextBytes(value);
        for (int number = 0; number < run.latenciesUs.length; number++) {
            while (System.nanoTime() < run.dueNs(number)) {
                LockSupport.parkNanos(PAUSE_NS);
            }
            ByteBuffer.wrap(value).putInt(number); // `send` copies the value
            producer.send(new ProducerRecord<>(topic, value), (written, error) -> {
                if (error != null) {
                    fail("a record was not written: " + error);
                }
            });
        }
    }

    static void consume(String servers, String topic) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", servers, "group.id", topic, "auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            var records = consumer.poll(Duration.ofSeconds(1));
            long nowNs = System.nanoTime();
            Run run = current;
            for (var record : records) {
                int number = ByteBuffer.wrap(record.value()).getInt();
                if (run.latenciesUs[number] != 0) {
                    fail("record " + number + " has arrived twice");
                }
                run.latenciesUs[number] = (int) ((nowNs - run.dueNs(number)) / 1000);
                run.missing.countDown();
            }
        }
    }

    static void fail(String reason) {
        System.out.println(reason);
        Runtime.getRuntime().halt(1);
    }
}
