import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.errors.GroupAuthorizationException;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.errors.TopicAuthorizationException;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.regex.Pattern;

/**
 * Runs one scenario of the tests in security/: {@code Secured SCENARIO BOOTSTRAP TOPIC GROUP
 * PROPERTIES}. The file PROPERTIES has the credentials. Python creates the ACLs and quotas.
 */
record Secured(Clients clients, String topic, String group, List<String> config) {
    public static void main(String[] args) throws Exception {
        Check.exitOnFailure();
        var config = Files.readAllLines(Path.of(args[4]));
        var secured = new Secured(new Clients(args[1]), args[2], args[3], config);
        Secured.class.getDeclaredMethod(args[0]).invoke(secured);
    }

    void producesAndConsumes() throws Exception {
        try (var producer = producer();
                var consumer = member()) {
            send(producer, "one");
            Check.equal("one", Clients.poll(consumer, 1).get(0).value());
            consumer.commitSync();
        }
    }

    void cannotLogIn() {
        try (var producer = producer();
                var consumer = member()) {
            Check.fails(SaslAuthenticationException.class, () -> send(producer, "one"));
            Check.fails(SaslAuthenticationException.class, () -> Clients.poll(consumer, 1));
        }
    }

    void isDeniedTheTopic() {
        try (var producer = producer();
                var consumer = member()) {
            Check.fails(TopicAuthorizationException.class, () -> send(producer, "one"));
            Check.fails(TopicAuthorizationException.class, () -> Clients.poll(consumer, 1));
        }
    }

    void isDeniedTheGroup() {
        try (var consumer = member()) {
            Check.fails(GroupAuthorizationException.class, () -> Clients.poll(consumer, 1));
        }
    }

    /** Prints the topics that the pattern TOPIC is assigned. */
    void printsItsAssignment() throws Exception {
        try (var consumer = consumer()) {
            consumer.subscribe(Pattern.compile(topic));
            Clients.poll(consumer, 1);
            consumer.assignment().forEach(partition -> System.out.println(partition.topic()));
        }
    }

    /** Passes records on until both clients have reauthenticated several times. */
    void reauthenticates() throws Exception {
        String done = "successful-reauthentication-total";
        try (var producer = producer();
                var consumer = member()) {
            int[] count = {0};
            Check.eventually(
                    "reauthentications",
                    () -> {
                        String value = Integer.toString(count[0]++);
                        send(producer, value);
                        var records = Clients.poll(consumer, 1);
                        Check.equal(
                                List.of(value), records.stream().map(it -> it.value()).toList());
                        // The consumer has two busy connections: to the leader and the coordinator.
                        return metric(producer.metrics(), done) >= 3
                                && metric(consumer.metrics(), done) >= 6;
                    });
            consumer.commitSync();
            for (var metrics : List.of(producer.metrics(), consumer.metrics())) {
                Check.equal(0.0, metric(metrics, "failed-reauthentication-total"));
                Check.equal(0.0, metric(metrics, "failed-authentication-total"));
            }
        }
    }

    void isThrottled() throws Exception {
        int count = 40;
        String padding = "x".repeat(10_000);
        try (var producer = producer();
                var consumer = member()) {
            for (int number = 0; number < count; number++) {
                send(producer, number + padding);
            }
            var records = Clients.poll(consumer, count);
            Check.equal(count, records.size());
            for (int number = 0; number < count; number++) {
                Check.equal(number + padding, records.get(number).value());
            }
            Check.equal(true, metric(producer.metrics(), "produce-throttle-time-max") > 0);
            Check.equal(true, metric(consumer.metrics(), "fetch-throttle-time-max") > 0);
        }
    }

    /** Prints "open" once records flow, and then the exception that stops each client. */
    void runsUntilRevoked() throws Exception {
        try (var producer = producer();
                var consumer = member()) {
            send(producer, "first");
            Clients.poll(consumer, 1);
            System.out.println("open");
            printFailure(() -> Clients.poll(consumer, Integer.MAX_VALUE));
            printFailure(() -> sendUntilFailure(producer));
            // Closing would wait for the coordinator, which no longer admits the consumer.
            Runtime.getRuntime().halt(0);
        }
    }

    private void sendUntilFailure(KafkaProducer<String, String> producer) throws Exception {
        while (true) {
            var sent = producer.send(new ProducerRecord<>(topic, "more"));
            Check.eventually(
                    "a response or a failed login",
                    () ->
                            sent.isDone()
                                    || metric(producer.metrics(), "failed-authentication-total")
                                            > 0);
            // After a failed login, the producer retries a record until delivery.timeout.ms. Only
            // a call that waits for metadata throws the cause.
            if (!sent.isDone()) {
                producer.partitionsFor(topic + "-unknown");
            }
            sent.get();
        }
    }

    private static void printFailure(Check.Action action) throws Exception {
        try {
            action.run();
        } catch (AuthenticationException | AuthorizationException error) {
            System.out.println(error.getClass().getSimpleName());
        } catch (ExecutionException error) {
            System.out.println(error.getCause().getClass().getSimpleName());
        }
    }

    private static double metric(Map<MetricName, ? extends Metric> metrics, String name) {
        return metrics.values().stream()
                .filter(metric -> metric.metricName().name().equals(name))
                .mapToDouble(metric -> (Double) metric.metricValue())
                .max()
                .orElseThrow();
    }

    private void send(KafkaProducer<String, String> producer, String value) throws Exception {
        producer.send(new ProducerRecord<>(topic, value)).get();
    }

    private KafkaProducer<String, String> producer() {
        return clients.producer(config.toArray(String[]::new));
    }

    private KafkaConsumer<String, String> consumer() {
        var all = new ArrayList<>(config);
        all.add("group.id=" + group);
        return clients.consumer(all.toArray(String[]::new));
    }

    private KafkaConsumer<String, String> member() {
        var consumer = consumer();
        consumer.subscribe(List.of(topic));
        return consumer;
    }
}
