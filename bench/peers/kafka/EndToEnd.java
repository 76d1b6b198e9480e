import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeoutException;

/** Measures the time from a record's scheduled send until a consumer group receives it. */
final class EndToEnd {
    private static final Duration POLL = Duration.ofMillis(200);

    /** How long the consumer may go without progress. */
    private static final Duration STALL_MAX = Duration.ofSeconds(60);

    private final Load.Options options;
    private final String topic;
    private final long recordsPerProducer;

    private EndToEnd(Load.Options options, String topic, double seconds) {
        this.options = options;
        this.topic = topic;
        this.recordsPerProducer = (long) (options.rate * seconds / options.clients);
    }

    static String run(Load.Options options) throws Exception {
        if (options.warm > 0) {
            new EndToEnd(options, options.topic + "warm", options.warm).measure();
        }
        Tally seen = new EndToEnd(options, options.topic, options.seconds).measure();
        return """
        {"records": %d, "seconds": %.3f, "records_per_s": %.1f, "p50_ms": %.3f, "p99_ms": %.3f}\
        """
                .formatted(
                        seen.total(),
                        seen.seconds,
                        seen.total() / seen.seconds,
                        seen.milliseconds(0.5),
                        seen.milliseconds(0.99));
    }

    private Tally measure() throws Exception {
        try (Topics topics = new Topics(options.servers)) {
            topics.create(topic, options.partitions);
        }
        List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
        try (var consumer = join()) {
            for (int number = 0; number < options.clients; number++) {
                Properties settings = Produce.settings(options.servers, options.rate);
                settings.put("linger.ms", options.linger);
                settings.put("batch.size", options.batch);
                producers.add(new KafkaProducer<>(settings));
                producers.get(number).partitionsFor(topic);
            }
            System.out.println("{\"event\": \"start\"}");
            long begun = System.nanoTime();
            for (var producer : producers) {
                CompletableFuture.runAsync(
                        () -> send(producer, begun), task -> new Thread(task).start());
            }
            Tally seen = receive(consumer);
            seen.seconds = (System.nanoTime() - begun) / 1e9;
            return seen;
        } finally {
            producers.forEach(KafkaProducer::close);
        }
    }

    /** Joins a new group, and waits until the consumer owns all partitions. */
    private KafkaConsumer<byte[], byte[]> join() throws TimeoutException {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", options.servers);
        settings.put("group.id", topic);
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", Boolean.toString(!options.commitEach));
        var bytes = new ByteArrayDeserializer();
        var consumer = new KafkaConsumer<>(settings, bytes, bytes);
        consumer.subscribe(List.of(topic));
        long begun = System.nanoTime();
        while (consumer.assignment().size() < options.partitions) {
            checkProgress(begun);
            consumer.poll(POLL);
        }
        consumer.assignment().forEach(consumer::position);
        return consumer;
    }

    /** Sends one producer's records, each of which starts with its scheduled send time. */
    private void send(KafkaProducer<byte[], byte[]> producer, long begun) {
        byte[][] payloads = Tally.payloads(options.size);
        double perTick = (double) options.rate * Produce.HEAP_NANOS / 1e9 / options.clients;
        for (long sent = 0; sent < recordsPerProducer; sent++) {
            long due = begun + (long) (sent / perTick) * Produce.HEAP_NANOS;
            Produce.waitUntil(due);
            byte[] value = payloads[(int) (sent % payloads.length)].clone();
            ByteBuffer.wrap(value).putLong(due);
            int partition = (int) (sent % options.partitions);
            producer.send(new ProducerRecord<>(topic, partition, null, value));
        }
    }

    private Tally receive(KafkaConsumer<byte[], byte[]> consumer) throws TimeoutException {
        Tally seen = new Tally(options.partitions);
        long progress = System.nanoTime();
        while (seen.total() < recordsPerProducer * options.clients) {
            checkProgress(progress);
            for (var record : consumer.poll(POLL)) {
                progress = System.nanoTime();
                seen.add(record.partition(), 0);
                seen.latency(progress - ByteBuffer.wrap(record.value()).getLong());
                if (options.commitEach) {
                    var partition = new TopicPartition(topic, record.partition());
                    var next = new OffsetAndMetadata(record.offset() + 1);
                    consumer.commitSync(Map.of(partition, next));
                }
            }
        }
        return seen;
    }

    private static void checkProgress(long lastNanos) throws TimeoutException {
        if (System.nanoTime() - lastNanos > STALL_MAX.toNanos()) {
            throw new TimeoutException("the consumer made no progress for " + STALL_MAX);
        }
    }
}
