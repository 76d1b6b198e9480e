import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.pekko.actor.ActorSystem;
import org.apache.pekko.kafka.ConsumerMessage.PartitionOffset;
import org.apache.pekko.kafka.ConsumerMessage.TransactionalMessage;
import org.apache.pekko.kafka.ConsumerSettings;
import org.apache.pekko.kafka.ProducerMessage;
import org.apache.pekko.kafka.ProducerSettings;
import org.apache.pekko.kafka.Subscriptions;
import org.apache.pekko.kafka.javadsl.Transactional;
import org.apache.pekko.stream.RestartSettings;
import org.apache.pekko.stream.javadsl.RestartSource;
import org.apache.pekko.stream.javadsl.Sink;

import java.time.Duration;

/**
 * Writes exactly one receipt for each payment, with a transactional flow of Pekko Connectors Kafka.
 * The settings go to the consumer.
 */
public final class ReceiptFlow {
    private ReceiptFlow() {}

    public static void main(String[] args) {
        var arguments = Arguments.parse(args);
        var system = ActorSystem.create("receipts");
        String id = arguments.output() + "-pekko";
        var consumer =
                ConsumerSettings.create(system, new StringDeserializer(), new StringDeserializer())
                        .withBootstrapServers(arguments.bootstrap())
                        .withGroupId(id)
                        .withProperty("auto.offset.reset", "earliest")
                        .withProperties(arguments.settings());
        var producer =
                ProducerSettings.create(system, new StringSerializer(), new StringSerializer())
                        .withBootstrapServers(arguments.bootstrap());

        // A failed transaction ends the stream. A new stream continues at the committed offsets.
        var restarts = RestartSettings.create(Duration.ofSeconds(1), Duration.ofSeconds(10), 0.2);
        RestartSource.onFailuresWithBackoff(
                        restarts,
                        () ->
                                Transactional.source(
                                                consumer, Subscriptions.topics(arguments.input()))
                                        .map(message -> receipt(message, arguments.output()))
                                        .via(Transactional.flow(producer, id)))
                .runWith(Sink.ignore(), system);
    }

    private static ProducerMessage.Envelope<String, String, PartitionOffset> receipt(
            TransactionalMessage<String, String> message, String topic) {
        var payment = Payment.parse(message.record().value());
        var receipt = new ProducerRecord<>(topic, payment.card(), "receipt for " + payment.id());
        return ProducerMessage.single(receipt, message.partitionOffset());
    }
}
