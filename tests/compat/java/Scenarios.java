import static java.nio.charset.StandardCharsets.UTF_8;

import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RemoveMembersFromConsumerGroupOptions;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicCollection;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.GroupSubscribedToTopicException;
import org.apache.kafka.common.errors.RecordTooLargeException;
import org.apache.kafka.common.errors.TopicExistsException;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Future;

/**
 * Runs one scenario: {@code Scenarios SCENARIO BOOTSTRAP TOPIC GROUP}. The topic is empty and has
 * two partitions. test_java.py runs every public method with each version of the client.
 */
record Scenarios(Clients clients, String topic, String group) {
    private static final long BASE_TIME_MS = System.currentTimeMillis() - 3_600_000;

    public static void main(String[] args) throws Exception {
        Check.exitOnFailure();
        var scenarios = new Scenarios(new Clients(args[1]), args[2], args[3]);
        Scenarios.class.getDeclaredMethod(args[0]).invoke(scenarios);
    }

    public void recordsComeBackUnchangedWithEachCodecAndAcks() throws Exception {
        int count = 0;
        try (var consumer = clients.reader(topic)) {
            for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
                for (String acks : List.of("0", "1", "all")) {
                    produce(0, count, 20, "compression.type=" + codec, "acks=" + acks);
                    for (var actual : Clients.poll(consumer, 20)) {
                        var expected = numbered(0, count);
                        Check.equal((long) count++, actual.offset());
                        Check.equal(expected.timestamp(), actual.timestamp());
                        Check.equal(expected.key(), actual.key());
                        Check.equal(expected.value(), actual.value());
                        Check.equal(expected.headers(), actual.headers());
                    }
                }
            }
        }
    }

    public void offsetsAreFoundByTime() throws Exception {
        produce(0, 0, 10);
        var first = new TopicPartition(topic, 0);
        try (var consumer = clients.reader(topic, "auto.offset.reset=none");
                var admin = clients.admin()) {
            var found = consumer.offsetsForTimes(Map.of(first, BASE_TIME_MS + 3500)).get(first);
            Check.equal(4L, found.offset());
            Check.equal(BASE_TIME_MS + 4000, found.timestamp());
            Check.equal(
                    null, consumer.offsetsForTimes(Map.of(first, BASE_TIME_MS + 9001)).get(first));
            var newest = admin.listOffsets(Map.of(first, OffsetSpec.maxTimestamp()));
            Check.equal(9L, newest.partitionResult(first).get().offset());

            consumer.assign(List.of(first));
            consumer.seek(first, 11);
            Check.fails(OffsetOutOfRangeException.class, () -> Clients.poll(consumer, 1));
        }
    }

    public void anIdempotentProducerContinuesAfterARejectedRecord() throws Exception {
        try (var producer = clients.producer("max.request.size=4000000")) {
            Check.equal(0L, producer.send(numbered(0, 0)).get().offset());
            var oversized = new ProducerRecord<>(topic, 0, "key", "x".repeat(2_000_000));
            Check.fails(RecordTooLargeException.class, () -> producer.send(oversized).get());
            Check.equal(1L, producer.send(numbered(0, 1)).get().offset());
        }
    }

    public void eagerMembersShareAndResume() throws Exception {
        shareAndResume("heartbeat.interval.ms=100");
    }

    public void cooperativeMembersShareAndResume() throws Exception {
        shareAndResume(
                "heartbeat.interval.ms=100",
                "partition.assignment.strategy=" + CooperativeStickyAssignor.class.getName());
    }

    public void kip848MembersShareAndResume() throws Exception {
        shareAndResume("group.protocol=consumer");
    }

    public void aRunningGroupChangesItsProtocolAndChangesItBack() throws Exception {
        String groupId = "group.id=" + group;
        String assignor =
                "partition.assignment.strategy=" + CooperativeStickyAssignor.class.getName();
        try (var classic = clients.consumer(groupId, "heartbeat.interval.ms=100", assignor)) {
            classic.subscribe(List.of(topic));
            produce(0, 0, 1);
            Clients.poll(classic, 1);
            classic.commitSync();
            TopicPartition moved;
            try (var kip848 = clients.consumer(groupId, "group.protocol=consumer")) {
                kip848.subscribe(List.of(topic));
                Check.eventually(
                        "one partition per member",
                        () -> {
                            Check.equal(0, classic.poll(Clients.POLL).count());
                            Check.equal(0, kip848.poll(Clients.POLL).count());
                            int held = classic.assignment().size() + kip848.assignment().size();
                            Check.equal(true, held <= 2);
                            return kip848.assignment().size() == 1;
                        });
                moved = kip848.assignment().iterator().next();
                produce(moved.partition(), 0, 10);
                long first = Clients.poll(kip848, 10).get(0).offset();
                kip848.commitSync(Map.of(moved, new OffsetAndMetadata(first + 6)));
            }
            Check.equal("key-6", Clients.poll(classic, 4).get(0).key());
        }
    }

    public void theAdminClientRemovesAStaticMemberAndItsOffsets() throws Exception {
        produce(0, 0, 1);
        var first = Set.of(new TopicPartition(topic, 0));
        try (var consumer = clients.consumer("group.id=" + group, "group.instance.id=static")) {
            consumer.subscribe(List.of(topic));
            Clients.poll(consumer, 1);
            // A commit leaves out partitions whose position is still being looked up.
            consumer.assignment().forEach(consumer::position);
            consumer.commitSync();
        }
        try (var admin = clients.admin()) {
            Check.Action deleteOffset =
                    () -> admin.deleteConsumerGroupOffsets(group, first).all().get();
            Check.fails(GroupSubscribedToTopicException.class, deleteOffset);
            admin.removeMembersFromConsumerGroup(group, new RemoveMembersFromConsumerGroupOptions())
                    .all()
                    .get();
            deleteOffset.run();
            var left = admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
            Check.equal(Set.of(new TopicPartition(topic, 1)), left.keySet());
        }
    }

    public void theAdminClientAddressesATopicByItsId() throws Exception {
        String name = topic + "-created";
        var request =
                List.of(new NewTopic(name, 3, (short) 2).configs(Map.of("retention.ms", "60000")));
        try (var admin = clients.admin()) {
            var created = admin.createTopics(request);
            Check.equal(3, created.numPartitions(name).get());
            Check.equal(2, created.replicationFactor(name).get());
            Check.equal("60000", created.config(name).get().get("retention.ms").value());
            Check.fails(TopicExistsException.class, () -> admin.createTopics(request).all().get());

            var id = created.topicId(name).get();
            Check.eventually(
                    "the topic's ID",
                    () ->
                            admin.listTopics().listings().get().stream()
                                    .anyMatch(listing -> listing.topicId().equals(id)));
            admin.deleteTopics(TopicCollection.ofTopicIds(List.of(id))).all().get();
            Check.eventually(
                    "the deletion", () -> !admin.listTopics().names().get().contains(name));
        }
    }

    private void shareAndResume(String... protocol) throws Exception {
        var overrides = new ArrayList<>(List.of(protocol));
        overrides.add("group.id=" + group);
        String[] config = overrides.toArray(String[]::new);
        try (var stays = clients.consumer(config)) {
            TopicPartition moved;
            OffsetAndMetadata commit;
            try (var leaves = clients.consumer(config)) {
                stays.subscribe(List.of(topic));
                leaves.subscribe(List.of(topic));
                Check.eventually(
                        "one partition per member",
                        () -> {
                            stays.poll(Clients.POLL);
                            leaves.poll(Clients.POLL);
                            return stays.assignment().size() == 1
                                    && leaves.assignment().size() == 1;
                        });
                // With KIP-848, client 3.9 ignores the committed offset of a partition that it is
                // assigned while it looks up the position of another. Finish that lookup first.
                stays.assignment().forEach(stays::position);
                moved = leaves.assignment().iterator().next();
                produce(moved.partition(), 0, 10);
                Optional<Integer> epoch = Clients.poll(leaves, 10).get(0).leaderEpoch();
                Check.equal(true, epoch.isPresent());
                commit = new OffsetAndMetadata(6, epoch, "metadata");
                leaves.commitSync(Map.of(moved, commit));
            }
            Check.equal(6L, Clients.poll(stays, 4).get(0).offset());
            Check.equal(commit, stays.committed(Set.of(moved)).get(moved));
        }
    }

    private void produce(int partition, int start, int count, String... config) throws Exception {
        var acks = new ArrayList<Future<RecordMetadata>>();
        try (var producer = clients.producer(config)) {
            for (int number = start; number < start + count; number++) {
                acks.add(producer.send(numbered(partition, number)));
            }
        }
        for (var ack : acks) {
            ack.get();
        }
    }

    private ProducerRecord<String, String> numbered(int partition, int number) {
        String value = number % 10 == 5 ? null : ("value-" + number).repeat(500);
        long timestamp = BASE_TIME_MS + 1000L * number;
        var record = new ProducerRecord<>(topic, partition, timestamp, "key-" + number, value);
        record.headers().add("number", Integer.toString(number).getBytes(UTF_8)).add("null", null);
        return record;
    }
}
