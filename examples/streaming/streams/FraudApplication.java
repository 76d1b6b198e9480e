import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.processor.api.ContextualFixedKeyProcessor;
import org.apache.kafka.streams.processor.api.FixedKeyRecord;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

import java.util.Properties;

/**
 * Copies each suspicious payment to the output topic exactly once, with Kafka Streams.
 *
 * <p>The cards' histories are in a state store, which Streams restores from its compacted changelog
 * topic. The settings go to Streams.
 */
public final class FraudApplication {
    private static final String STORE = "history";

    private FraudApplication() {}

    public static void main(String[] args) {
        var arguments = Arguments.parse(args);
        var text = Serdes.String();
        var builder = new StreamsBuilder();
        builder.addStateStore(
                Stores.keyValueStoreBuilder(Stores.persistentKeyValueStore(STORE), text, text));
        builder.stream(arguments.input(), Consumed.with(text, text))
                .processValues(FraudRule::new, STORE)
                .to(arguments.output(), Produced.with(text, text));

        var config = new Properties();
        config.put(StreamsConfig.APPLICATION_ID_CONFIG, arguments.output() + "-streams");
        config.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, arguments.bootstrap());
        config.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        config.putAll(arguments.settings());
        var streams = new KafkaStreams(builder.build(), config);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }

    private static final class FraudRule
            extends ContextualFixedKeyProcessor<String, String, String> {
        @Override
        public void process(FixedKeyRecord<String, String> record) {
            KeyValueStore<String, String> histories = context().getStateStore(STORE);
            var payment = Payment.parse(record.value());
            String before = histories.get(payment.card());
            histories.put(payment.card(), payment.addTo(before));
            if (payment.isSuspicious(before)) {
                context().forward(record);
            }
        }
    }
}
