import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

import java.util.List;
import java.util.Map;

/** A worker of test_bank.py: {@code Teller BOOTSTRAP TRANSFERS LEDGER GROUP ID}. */
final class Teller {
    private Teller() {}

    public static void main(String[] args) {
        Check.exitOnFailure();
        var clients = new Clients(args[0]);
        var producer = clients.producer("transactional.id=" + args[4]);
        producer.initTransactions();
        var consumer =
                clients.consumer(
                        "group.id=" + args[3],
                        "group.instance.id=" + args[4],
                        "isolation.level=read_committed",
                        "max.poll.records=20");
        consumer.subscribe(List.of(args[1]));
        while (true) {
            for (var transfer : consumer.poll(Clients.POLL)) {
                var partition = new TopicPartition(transfer.topic(), transfer.partition());
                var offsets = Map.of(partition, new OffsetAndMetadata(transfer.offset() + 1));
                boolean commits;
                do {
                    producer.beginTransaction();
                    book(producer, args[2], transfer);
                    producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                    commits = Math.random() >= 0.1;
                    if (commits) {
                        producer.commitTransaction();
                    } else {
                        producer.flush();
                        producer.abortTransaction();
                    }
                    System.out.println(commits ? "committed" : "aborted");
                } while (!commits);
            }
        }
    }

    private static void book(
            KafkaProducer<String, String> producer,
            String ledger,
            ConsumerRecord<String, String> transfer) {
        String[] fields = transfer.value().split(" ");
        producer.send(new ProducerRecord<>(ledger, fields[1], fields[0] + " -" + fields[3]));
        producer.send(new ProducerRecord<>(ledger, fields[2], fields[0] + " " + fields[3]));
    }
}
