import java.util.List;

/** Prints a group's records for harness/tails.py: {@code Tail BOOTSTRAP TOPIC GROUP RACK}. */
final class Tail {
    private Tail() {}

    public static void main(String[] args) {
        String[] config = {
            "group.id=" + args[2],
            "client.rack=" + args[3],
            "auto.offset.reset=none",
            // The group rebalances when a replica moves to another rack (KIP-881).
            "enable.auto.commit=true",
            "isolation.level=read_committed"
        };
        try (var consumer = new Clients(args[0]).consumer(config)) {
            consumer.subscribe(List.of(args[1]));
            while (true) {
                consumer.poll(Clients.POLL).forEach(record -> System.out.println(record.offset()));
            }
        }
    }
}
