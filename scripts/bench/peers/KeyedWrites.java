// The load of keyed_loads.py for Java's producer, which puts all waiting partitions of a broker into one request.
//
// Each line of the input asks for a run: the port, the topic, the records a second (0: as many as the servers take), the
// seconds, the bytes of a value, `acks` (or "default", for no settings at all), and the number of producers that take
// turns. The line that answers it has the number of records, the seconds until the last answer, and the median, the 99th
// percentile and the highest of the latencies in ms. Runs share one JVM, so that the client is as warm for one server as
// for the other. An empty line closes all producers, and has no answer.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class KeyedWrites {
    static final int RECORDS_IN_FLIGHT_MAX = 5_000;
    static final int BYTES_IN_FLIGHT_MAX = 32 << 20;
    static final Random RANDOM = new Random(0);

    public static void main(String[] arguments) throws Exception {
        Map<String, KafkaProducer<byte[], byte[]>> producers = new HashMap<>();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            if (line.isEmpty()) {
                producers.values().forEach(KafkaProducer::close);
                producers.clear();
                continue;
            }
            String[] words = line.split(" ");
            List<KafkaProducer<byte[], byte[]>> used = new ArrayList<>();
            for (int number = 0; number < Integer.parseInt(words[6]); number++) {
                String name = words[0] + " " + words[5] + " " + number;
                used.add(producers.computeIfAbsent(name, key -> connect(words[0], words[5])));
            }
            byte[] value = randomBytes(Integer.parseInt(words[4]));
            int perSecond = Integer.parseInt(words[2]);
            System.out.println(run(used, words[1], value, perSecond, Double.parseDouble(words[3])));
        }
    }

    static KafkaProducer<byte[], byte[]> connect(String port, String acks) {
        // Each waiting batch takes 16 KiB of the buffer, however few records it has.
        Map<String, Object> settings = acks.equals("default") ? Map.of("bootstrap.servers", "127.0.0.1:" + port) : Map.of(
            "bootstrap.servers", "127.0.0.1:" + port, "acks", acks, "enable.idempotence", acks.equals("all"),
            "linger.ms", 1, "buffer.memory", 16_384L * RECORDS_IN_FLIGHT_MAX);
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    static byte[] randomBytes(int count) {
        byte[] bytes = new byte[count];
        RANDOM.nextBytes(bytes);
        return bytes;
    }

    static String run(List<KafkaProducer<byte[], byte[]>> producers, String topic, byte[] value, int perSecond,
            double seconds) throws InterruptedException {
        producers.forEach(producer -> producer.partitionsFor(topic));
        int inFlightMax = Math.min(RECORDS_IN_FLIGHT_MAX, BYTES_IN_FLIGHT_MAX / value.length);
        List<Long> latencies = Collections.synchronizedList(new ArrayList<>());
        Semaphore free = new Semaphore(inFlightMax);
        long began = System.nanoTime();
        for (long count = 0; System.nanoTime() - began < seconds * 1e9; count++) {
            // A latency counts from the moment at which the record was due, so a client that falls behind shows it.
            long due = perSecond == 0 ? System.nanoTime() : began + count * 1_000_000_000L / perSecond;
            while (System.nanoTime() < due) {
                LockSupport.parkNanos(due - System.nanoTime());
            }
            free.acquire();
            KafkaProducer<byte[], byte[]> producer = producers.get((int) (count % producers.size()));
            producer.send(new ProducerRecord<>(topic, randomBytes(8), value), (written, error) -> {
                if (error != null) {
                    System.out.println("a record was not written: " + error);
                    Runtime.getRuntime().halt(1);
                }
                latencies.add(System.nanoTime() - due);
                free.release();
            });
        }
        free.acquire(inFlightMax);
        double took = (System.nanoTime() - began) / 1e9;
        Collections.sort(latencies);
        int count = latencies.size();
        return count + " " + took + " " + latencies.get(count / 2) / 1e6 + " "
            + latencies.get((int) (count * 99L / 100)) / 1e6 + " " + latencies.get(count - 1) / 1e6;
    }
}
