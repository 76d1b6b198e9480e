import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Runs a classic group, a KIP-848 group and a producer: {@code Members BOOTSTRAP TOPIC MEMBERS}.
 * The topic has two partitions per member.
 *
 * <p>Prints "stable" once both groups are balanced, and produces until stdin has input. Then it
 * waits until each group has read every record, and prints a JSON line per group. Any exception
 * from a client ends the process with exit code 1.
 */
final class Members {
    private static final int SHARE = 2;

    private Members() {}

    public static void main(String[] args) throws Exception {
        Check.exitOnFailure();
        var clients = new Clients(args[0]);
        String topic = args[1];
        int size = Integer.parseInt(args[2]);
        var groups = List.of(new Group("classic"), new Group("consumer"));
        for (Group group : groups) {
            for (int member = 0; member < size; member++) {
                new Thread(() -> group.runMember(clients, topic)).start();
            }
        }
        for (Group group : groups) {
            Check.eventually("a balanced group", () -> group.balanced.size() == size);
            group.revocations.set(0);
        }
        System.out.println("stable");

        int produced = produceUntilInput(clients, topic, size * SHARE);
        for (Group group : groups) {
            Check.eventually("every record", () -> group.distinct.size() == produced);
            System.out.printf(
                    "{\"protocol\": \"%s\", \"produced\": %d, \"read\": %s, \"revocations\": %s}%n",
                    group.protocol, produced, group.read, group.revocations);
        }
        System.exit(0);
    }

    private static int produceUntilInput(Clients clients, String topic, int partitions)
            throws Exception {
        var acks = new ArrayList<Future<?>>();
        try (var producer = clients.producer()) {
            for (int number = 0; System.in.available() == 0; number++) {
                String value = Integer.toString(number);
                acks.add(
                        producer.send(new ProducerRecord<>(topic, number % partitions, "", value)));
                Thread.sleep(20);
            }
        }
        for (var ack : acks) {
            ack.get();
        }
        return acks.size();
    }

    private static final class Group implements ConsumerRebalanceListener {
        final String protocol;
        final Set<Thread> balanced = ConcurrentHashMap.newKeySet();
        final Set<String> distinct = ConcurrentHashMap.newKeySet();
        final AtomicInteger read = new AtomicInteger();
        final AtomicInteger revocations = new AtomicInteger();

        Group(String protocol) {
            this.protocol = protocol;
        }

        void runMember(Clients clients, String topic) {
            var consumer = clients.consumer("group.id=" + protocol, "group.protocol=" + protocol);
            consumer.subscribe(List.of(topic), this);
            while (true) {
                var records = consumer.poll(Clients.POLL.multipliedBy(4));
                if (consumer.assignment().size() == SHARE) {
                    balanced.add(Thread.currentThread());
                } else {
                    balanced.remove(Thread.currentThread());
                }
                if (!records.isEmpty()) {
                    consumer.commitSync();
                    read.addAndGet(records.count());
                    records.forEach(record -> distinct.add(record.value()));
                }
            }
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            revocations.addAndGet(partitions.size());
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}
    }
}
