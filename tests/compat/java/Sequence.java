import static java.nio.charset.StandardCharsets.UTF_8;

import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.ProducerRecord;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.time.Instant;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Writes or prints the numbered records that test_failover.py checks.
 *
 * <pre>
 * Sequence produce BOOTSTRAP TOPIC KEYS BASE_TIME_MS
 * Sequence print BOOTSTRAP TOPIC
 * </pre>
 */
final class Sequence {
    /** Limits the rate, so that a kill finds the producer at work even on a fast machine. */
    private static final int RECORDS_PER_MS = 50;

    private static final int REPORT_EVERY = 10_000;

    private Sequence() {}

    public static void main(String[] args) throws Exception {
        Check.exitOnFailure();
        var clients = new Clients(args[1]);
        if (args[0].equals("produce")) {
            produce(clients, args[2], Integer.parseInt(args[3]), Long.parseLong(args[4]));
        } else {
            print(clients, args[2]);
        }
    }

    /** Each line of stdin is a total to produce up to, and 0 ends the program. */
    private static void produce(Clients clients, String topic, int keys, long baseTimeMs)
            throws Exception {
        var stdin = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        var acked = new AtomicInteger();
        Callback report =
                (metadata, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        Runtime.getRuntime().halt(1);
                    } else if (acked.incrementAndGet() % REPORT_EVERY == 0) {
                        System.out.println("acked " + acked);
                    }
                };
        try (var producer = clients.producer()) {
            int number = 0;
            for (int total; (total = Integer.parseInt(stdin.readLine())) > 0; ) {
                for (; number < total; number++) {
                    String key = "key-" + number % keys;
                    String value = Integer.toString(number);
                    var record = new ProducerRecord<>(topic, null, baseTimeMs + number, key, value);
                    record.headers().add("number", value.getBytes(UTF_8));
                    producer.send(record, report);
                    if (number % RECORDS_PER_MS == 0) {
                        Thread.sleep(1);
                    }
                }
            }
        }
    }

    /** Prints the whole topic as `tidelog consume --format '%p %o %k %v %h %T\n'` does. */
    private static void print(Clients clients, String topic) {
        try (var consumer = clients.reader(topic);
                var out = new PrintWriter(System.out, false, UTF_8)) {
            var ends = consumer.endOffsets(consumer.assignment());
            while (ends.keySet().stream().anyMatch(p -> consumer.position(p) < ends.get(p))) {
                for (var record : consumer.poll(Clients.POLL)) {
                    out.print(record.partition() + " " + record.offset() + " ");
                    out.print(record.key() + " " + record.value() + " ");
                    for (var header : record.headers()) {
                        out.print(header.key() + "=" + new String(header.value(), UTF_8));
                    }
                    out.println(" " + Instant.ofEpochMilli(record.timestamp()));
                }
            }
        }
    }
}
