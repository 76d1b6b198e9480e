import org.apache.kafka.clients.producer.ProducerRecord;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Locale;

/**
 * Runs transactions as fast as possible: {@code Commits BOOTSTRAP TOPIC PRODUCERS WARM_UP_S
 * SECONDS}. Each writes a 1 KiB record to two of the topic's 8 partitions. Prints the commits per
 * second, and the p50 and p99 in milliseconds from a transaction's begin to the end of its commit.
 */
final class Commits {
    private static final String VALUE = "x".repeat(1024);

    private Commits() {}

    public static void main(String[] args) throws Exception {
        Check.exitOnFailure();
        int seconds = Integer.parseInt(args[4]);
        long start = System.nanoTime() + Long.parseLong(args[3]) * 1_000_000_000;
        long end = start + seconds * 1_000_000_000L;
        List<Long> latencies = Collections.synchronizedList(new ArrayList<>());
        var threads = new ArrayList<Thread>();
        for (int number = 0; number < Integer.parseInt(args[2]); number++) {
            int first = number;
            threads.add(new Thread(() -> run(args, first, start, end, latencies)));
        }
        threads.forEach(Thread::start);
        for (Thread thread : threads) {
            thread.join();
        }
        Collections.sort(latencies);
        int count = latencies.size();
        System.out.printf(
                Locale.ROOT,
                "%.1f %.2f %.2f%n",
                (double) count / seconds,
                latencies.get(count / 2) / 1e6,
                latencies.get(count * 99 / 100) / 1e6);
    }

    private static void run(String[] args, int number, long start, long end, List<Long> latencies) {
        try (var producer = new Clients(args[0]).producer("transactional.id=commits-" + number)) {
            producer.initTransactions();
            for (int turn = number; System.nanoTime() < end; turn++) {
                long begun = System.nanoTime();
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(args[1], turn % 8, null, VALUE));
                producer.send(new ProducerRecord<>(args[1], (turn + 1) % 8, null, VALUE));
                producer.commitTransaction();
                long now = System.nanoTime();
                if (now >= start && now < end) {
                    latencies.add(now - begun);
                }
            }
        }
    }
}
