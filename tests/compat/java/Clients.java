import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Creates clients with default settings. Overrides have the form {@code name=value}. */
record Clients(String bootstrap) {
    static final Duration POLL = Duration.ofMillis(50);

    KafkaProducer<String, String> producer(String... overrides) {
        return new KafkaProducer<>(
                config(overrides), new StringSerializer(), new StringSerializer());
    }

    KafkaConsumer<String, String> consumer(String... overrides) {
        var config = config(overrides);
        config.putIfAbsent("auto.offset.reset", "earliest");
        config.putIfAbsent("enable.auto.commit", "false");
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    /** Returns a consumer without a group that is assigned all partitions of the topic. */
    KafkaConsumer<String, String> reader(String topic, String... overrides) {
        var consumer = consumer(overrides);
        consumer.assign(
                consumer.partitionsFor(topic).stream()
                        .map(info -> new TopicPartition(topic, info.partition()))
                        .toList());
        return consumer;
    }

    Admin admin() {
        return Admin.create(config());
    }

    /** Polls until at least {@code count} records have arrived. */
    static List<ConsumerRecord<String, String>> poll(
            KafkaConsumer<String, String> consumer, int count) throws Exception {
        var records = new ArrayList<ConsumerRecord<String, String>>();
        Check.eventually(
                count + " records",
                () -> {
                    consumer.poll(POLL).forEach(records::add);
                    return records.size() >= count;
                });
        return records;
    }

    private Map<String, Object> config(String... overrides) {
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap));
        for (String override : overrides) {
            String[] parts = override.split("=", 2);
            config.put(parts[0], parts[1]);
        }
        return config;
    }
}
