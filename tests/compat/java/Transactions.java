import org.apache.kafka.clients.admin.ListOffsetsOptions;
import org.apache.kafka.clients.admin.ListTransactionsOptions;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.IsolationLevel;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.errors.TransactionalIdNotFoundException;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * Like {@link Scenarios}, for transactions. Version 4 of the client speaks transaction protocol V2,
 * and version 3 speaks V1. The group's name is also the transactional id.
 */
record Transactions(Clients clients, String topic, String group) {
    public static void main(String[] args) throws Exception {
        Check.exitOnFailure();
        var scenarios = new Transactions(new Clients(args[1]), args[2], args[3]);
        Transactions.class.getDeclaredMethod(args[0]).invoke(scenarios);
    }

    public void onlyCommittedRecordsAreReadCommitted() throws Exception {
        try (var producer = producer()) {
            write(producer, "a");
            producer.commitTransaction();
            write(producer, "b");
            producer.abortTransaction();
            write(producer, "c");
            producer.commitTransaction();
        }
        Check.equal(List.of("a", "a", "c", "c"), read("read_committed", 4));
        Check.equal(List.of("a", "a", "b", "b", "c", "c"), read("read_uncommitted", 6));
    }

    public void aNewProducerFencesTheOldOneAndAbortsItsTransaction() throws Exception {
        try (var old = producer()) {
            write(old, "old");
            try (var successor = producer()) {
                Check.fails(ProducerFencedException.class, old::commitTransaction);
                write(successor, "new");
                successor.commitTransaction();
            }
        }
        Check.equal(List.of("new", "new"), read("read_committed", 2));
    }

    public void aTransactionIsAbortedAfterItsTimeout() throws Exception {
        try (var producer = producer("transaction.timeout.ms=3000");
                var plain = clients.producer()) {
            write(producer, "late");
            plain.send(new ProducerRecord<>(topic, 0, null, "plain")).get();
            Check.equal(List.of("plain"), read("read_committed", 1));
            Check.fails(KafkaException.class, producer::commitTransaction);
        }
    }

    public void aTimeoutAboveTheMaximumIsRejected() {
        var error =
                Check.fails(KafkaException.class, () -> producer("transaction.timeout.ms=3600001"));
        Check.equal(true, error.getMessage().contains("timeout is larger than the maximum"));
    }

    public void offsetsAreUnstableUntilTheirTransactionEnds() throws Exception {
        var partition = new TopicPartition(topic, 0);
        try (var producer = producer();
                var consumer = clients.reader(topic, "group.id=" + group)) {
            for (long offset : List.of(5, 9)) {
                producer.beginTransaction();
                var offsets = Map.of(partition, new OffsetAndMetadata(offset, "note"));
                producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                Check.fails(
                        TimeoutException.class,
                        () -> consumer.committed(Set.of(partition), Duration.ofSeconds(1)));
                if (offset == 5) {
                    producer.commitTransaction();
                } else {
                    producer.abortTransaction();
                }
                var committed = consumer.committed(Set.of(partition)).get(partition);
                Check.equal(new OffsetAndMetadata(5, "note"), committed);
            }
        }
    }

    public void aFormerMemberCannotCommitOffsets() throws Exception {
        try (var producer = producer();
                var consumer = clients.consumer("group.id=" + group)) {
            consumer.subscribe(List.of(topic));
            Check.eventually(
                    "an assignment",
                    () ->
                            consumer.poll(Clients.POLL).isEmpty()
                                    && !consumer.assignment().isEmpty());
            var former = consumer.groupMetadata();
            consumer.unsubscribe();
            try (var admin = clients.admin()) {
                Check.eventually(
                        "an empty group",
                        () ->
                                admin.describeConsumerGroups(List.of(group))
                                        .all()
                                        .get()
                                        .get(group)
                                        .members()
                                        .isEmpty());
            }
            producer.beginTransaction();
            var offsets = Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(1));
            Check.fails(
                    CommitFailedException.class,
                    () -> producer.sendOffsetsToTransaction(offsets, former));
            producer.abortTransaction();
        }
    }

    public void anAdminFindsAndEndsAnOpenTransaction() throws Exception {
        var partition = new TopicPartition(topic, 0);
        try (var producer = producer();
                var admin = clients.admin()) {
            write(producer, "open");
            var described = admin.describeTransactions(List.of(group)).description(group).get();
            Check.equal(TransactionState.ONGOING, described.state());
            Check.equal(
                    Set.of(partition, new TopicPartition(topic, 1)), described.topicPartitions());
            var filter =
                    new ListTransactionsOptions()
                            .filterProducerIds(List.of(described.producerId()));
            var listed = admin.listTransactions(filter).all().get();
            Check.equal(List.of(group), listed.stream().map(it -> it.transactionalId()).toList());
            var producers = admin.describeProducers(List.of(partition)).all().get().get(partition);
            Check.equal(
                    0L,
                    producers.activeProducers().get(0).currentTransactionStartOffset().getAsLong());

            var latest = Map.of(partition, OffsetSpec.latest());
            var stable = new ListOffsetsOptions(IsolationLevel.READ_COMMITTED);
            Check.equal(1L, admin.listOffsets(latest).all().get().get(partition).offset());
            Check.equal(0L, admin.listOffsets(latest, stable).all().get().get(partition).offset());
            admin.fenceProducers(List.of(group)).all().get();
            Check.eventually(
                    "the abort marker",
                    () ->
                            admin.listOffsets(latest, stable).all().get().get(partition).offset()
                                    == 2);
            Check.fails(
                    TransactionalIdNotFoundException.class,
                    () -> admin.describeTransactions(List.of(group + "-unknown")).all().get());
        }
    }

    private KafkaProducer<String, String> producer(String... overrides) {
        var all = new ArrayList<>(List.of(overrides));
        all.add("transactional.id=" + group);
        var producer = clients.producer(all.toArray(String[]::new));
        producer.initTransactions();
        return producer;
    }

    /** Begins a transaction, and writes the value to both partitions. */
    private void write(KafkaProducer<String, String> producer, String value) throws Exception {
        producer.beginTransaction();
        for (int partition = 0; partition < 2; partition++) {
            producer.send(new ProducerRecord<>(topic, partition, null, value)).get();
        }
    }

    private List<String> read(String isolation, int count) throws Exception {
        try (var consumer = clients.reader(topic, "isolation.level=" + isolation)) {
            return Clients.poll(consumer, count).stream()
                    .map(ConsumerRecord::value)
                    .sorted()
                    .toList();
        }
    }
}
