import org.apache.kafka.clients.producer.ProducerRecord;

/**
 * Sends a record every 10 ms with default settings: {@code Acks BOOTSTRAP TOPIC}. For each record
 * it prints the Unix times, in milliseconds, at which it was sent and acknowledged.
 */
final class Acks {
    private Acks() {}

    public static void main(String[] args) throws Exception {
        Check.exitOnFailure();
        try (var producer = new Clients(args[0]).producer()) {
            while (true) {
                long sent = System.currentTimeMillis();
                producer.send(
                        new ProducerRecord<>(args[1], "value"),
                        (metadata, error) -> {
                            if (error != null) {
                                error.printStackTrace();
                                Runtime.getRuntime().halt(1);
                            }
                            System.out.println(sent + " " + System.currentTimeMillis());
                        });
                Thread.sleep(10);
            }
        }
    }
}
