import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.GroupListing;
import org.apache.kafka.clients.admin.ListGroupsOptions;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.admin.ShareGroupDescription;
import org.apache.kafka.clients.admin.SharePartitionOffsetInfo;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.GroupIdNotFoundException;
import org.apache.kafka.common.errors.GroupNotEmptyException;
import org.apache.kafka.common.errors.InvalidConfigurationException;
import org.apache.kafka.common.serialization.StringDeserializer;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Function;

/**
 * Runs one scenario: {@code ShareScenarios SCENARIO BOOTSTRAP TOPIC GROUP}. The topic is empty and
 * has one partition. test_share_groups.py runs every public method. Only Kafka 4 has these APIs.
 */
record ShareScenarios(Clients clients, Admin admin, String topic, String group) {
    private static final String EXPLICIT = "share.acknowledgement.mode=explicit";
    private static final String EARLIEST = "share.auto.offset.reset=earliest";

    public static void main(String[] args) throws Exception {
        Check.exitOnFailure();
        var clients = new Clients(args[1]);
        try (var admin = clients.admin()) {
            var scenarios = new ShareScenarios(clients, admin, args[2], args[3]);
            ShareScenarios.class.getDeclaredMethod(args[0]).invoke(scenarios);
        }
    }

    public void pollAcceptsThePreviousRecords() throws Exception {
        configure(EARLIEST);
        var expected = new ArrayList<String>();
        for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            try (var producer = clients.producer("compression.type=" + codec)) {
                for (int i = 0; i < 300; i++) {
                    producer.send(new ProducerRecord<>(topic, codec + i));
                    expected.add(codec + i + "#1");
                }
            }
        }
        try (var consumer = consumer()) {
            Check.equal(expected, poll(consumer, expected.size(), null));
            Check.eventually(
                    "all records to be accepted",
                    () -> consumer.poll(Clients.POLL).isEmpty() && hasNoLag());
        }
    }

    public void onlyReleasedRecordsReturnUntilTheDeliveryLimit() throws Exception {
        configure(EARLIEST, "share.delivery.count.limit=3");
        produce("ACCEPT", "RELEASE", "REJECT");
        try (var consumer = consumer(EXPLICIT)) {
            Check.equal(
                    List.of("ACCEPT#1", "RELEASE#1", "REJECT#1", "RELEASE#2", "RELEASE#3"),
                    poll(consumer, 5, AcknowledgeType::valueOf));
            produce("ACCEPT");
            Check.equal(List.of("ACCEPT#1"), poll(consumer, 1, AcknowledgeType::valueOf));
            Check.eventually("all records to be finished", this::hasNoLag);
        }
    }

    public void closingReleasesRecordsAndRenewingKeepsThem() throws Exception {
        configure(EARLIEST);
        produce("job");
        try (var consumer = consumer(EXPLICIT)) {
            Check.equal(List.of("job#1"), poll(consumer, 1, null));
        }
        try (var consumer = consumer(EXPLICIT)) {
            Check.equal(List.of("job#2"), poll(consumer, 1, value -> AcknowledgeType.RENEW));
            Check.equal(Optional.of(30_000), consumer.acquisitionLockTimeoutMs());
            Check.equal(List.of("job#2"), poll(consumer, 1, value -> AcknowledgeType.ACCEPT));
            Check.eventually("the record to be accepted", this::hasNoLag);
        }
    }

    public void anExpiredLockPassesTheRecordOn() throws Exception {
        configure(EARLIEST, "share.record.lock.duration.ms=15000");
        produce("job");
        try (var stuck = consumer(EXPLICIT);
                var other = consumer(EXPLICIT)) {
            Check.equal(List.of("job#1"), poll(stuck, 1, null));
            // The stuck consumer's background fetch may take the second delivery.
            var again = poll(other, 1, value -> AcknowledgeType.ACCEPT).get(0);
            Check.equal(true, again.matches("job#[23]"));
        }
    }

    public void threeConsumersHoldRecordsOfOnePartition() throws Exception {
        configure(EARLIEST);
        // A consumer may fetch one more record in the background.
        produce("a", "b", "c", "d", "e", "f");
        String[] config = {EXPLICIT, "max.poll.records=1", "share.acquire.mode=record_limit"};
        try (var first = consumer(config);
                var second = consumer(config);
                var third = consumer(config)) {
            var held = new HashSet<String>();
            for (var consumer : List.of(first, second, third)) {
                held.addAll(poll(consumer, 1, null));
            }
            Check.equal(3L, held.stream().filter(record -> record.endsWith("#1")).count());
            Check.equal(3, describe().members().size());
        }
    }

    public void aGroupStartsAtTheEndByDefault() throws Exception {
        produce("old");
        try (var consumer = consumer()) {
            // The end is fixed at some time after the consumer has joined.
            Check.eventually(
                    "a record",
                    () -> {
                        produce("new");
                        var records = consumer.poll(Clients.POLL);
                        records.forEach(record -> Check.equal("new", record.value()));
                        return !records.isEmpty();
                    });
        }
    }

    public void readCommittedSkipsAbortedRecords() throws Exception {
        configure(EARLIEST, "share.isolation.level=read_committed");
        try (var producer = clients.producer("transactional.id=" + group)) {
            producer.initTransactions();
            for (String value : List.of("first", "aborted", "second")) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(topic, value)).get();
                if (value.equals("aborted")) {
                    producer.abortTransaction();
                } else {
                    producer.commitTransaction();
                }
            }
        }
        try (var consumer = consumer(EXPLICIT)) {
            Check.equal(
                    List.of("first#1", "second#1"),
                    poll(consumer, 2, value -> AcknowledgeType.ACCEPT));
        }
    }

    public void anEmptyGroupIsResetAndDeleted() throws Exception {
        var partition = new TopicPartition(topic, 0);
        Check.fails(GroupIdNotFoundException.class, this::describe);
        configure(EARLIEST);
        produce("a", "b", "c");
        try (var consumer = consumer(EXPLICIT, "client.id=worker")) {
            poll(consumer, 3, value -> AcknowledgeType.ACCEPT);
            Check.equal(GroupState.STABLE, describe().groupState());
            var member = describe().members().iterator().next();
            Check.equal("worker", member.clientId());
            Check.equal(Set.of(partition), member.assignment().topicPartitions());
            Check.equal(true, isListed());
            Check.fails(GroupNotEmptyException.class, () -> seek(1));
            Check.fails(GroupNotEmptyException.class, this::deleteOffsets);
            Check.fails(GroupNotEmptyException.class, this::deleteGroup);
        }
        awaitEmptyGroup();
        Check.eventually("all records to be accepted", this::hasNoLag);
        seek(1);
        Check.equal(1L, startOffset());
        try (var consumer = consumer(EXPLICIT)) {
            Check.equal(List.of("b#1", "c#1"), poll(consumer, 2, value -> AcknowledgeType.ACCEPT));
        }
        awaitEmptyGroup();
        deleteOffsets();
        Check.equal(null, offsets());
        seek(2);
        Check.equal(2L, startOffset());
        deleteGroup();
        Check.equal(false, isListed());
        Check.fails(GroupIdNotFoundException.class, this::deleteGroup);
    }

    public void groupConfigsAreValidatedAndDescribed() throws Exception {
        String reset = "share.auto.offset.reset";
        Check.equal("latest", config(reset).value());
        configure(reset + "=by_duration:PT1H");
        Check.equal(ConfigEntry.ConfigSource.DYNAMIC_GROUP_CONFIG, config(reset).source());
        for (String wrong : List.of(reset + "=never", "share.delivery.count.limit=0", "a=1")) {
            Check.fails(InvalidConfigurationException.class, () -> configure(wrong));
        }
        try (var producer = clients.producer()) {
            long twoHoursAgo = System.currentTimeMillis() - 7_200_000;
            producer.send(new ProducerRecord<>(topic, 0, twoHoursAgo, null, "old")).get();
        }
        produce("recent");
        try (var consumer = consumer()) {
            Check.equal(List.of("recent#1"), poll(consumer, 1, null));
        }
        alter(List.of(new AlterConfigOp(new ConfigEntry(reset, ""), AlterConfigOp.OpType.DELETE)));
        Check.eventually("the default", () -> config(reset).value().equals("latest"));
    }

    private KafkaShareConsumer<String, String> consumer(String... overrides) {
        var config = new HashMap<String, Object>();
        config.put("bootstrap.servers", clients.bootstrap());
        config.put("group.id", group);
        entries(overrides).forEach(entry -> config.put(entry.name(), entry.value()));
        var strings = new StringDeserializer();
        var consumer = new KafkaShareConsumer<>(config, strings, strings);
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    /**
     * Returns at least {@code count} records as {@code VALUE#DELIVERY_COUNT}. Unless {@code
     * verdict} is null, commits its result for each value.
     */
    private static List<String> poll(
            KafkaShareConsumer<String, String> consumer,
            int count,
            Function<String, AcknowledgeType> verdict)
            throws Exception {
        var seen = new ArrayList<String>();
        Check.eventually(
                count + " records",
                () -> {
                    for (ConsumerRecord<String, String> record : consumer.poll(Clients.POLL)) {
                        seen.add(record.value() + "#" + record.deliveryCount().orElseThrow());
                        if (verdict != null) {
                            consumer.acknowledge(record, verdict.apply(record.value()));
                        }
                    }
                    if (verdict != null) {
                        var errors = consumer.commitSync().values();
                        errors.forEach(error -> Check.equal(Optional.empty(), error));
                    }
                    return seen.size() >= count;
                });
        return seen;
    }

    private void produce(String... values) throws Exception {
        try (var producer = clients.producer()) {
            for (String value : values) {
                producer.send(new ProducerRecord<>(topic, value)).get();
            }
        }
    }

    private static List<ConfigEntry> entries(String... pairs) {
        var parts = Arrays.stream(pairs).map(pair -> pair.split("=", 2));
        return parts.map(part -> new ConfigEntry(part[0], part[1])).toList();
    }

    private void configure(String... pairs) throws Exception {
        var entries = entries(pairs);
        alter(entries.stream().map(it -> new AlterConfigOp(it, AlterConfigOp.OpType.SET)).toList());
        for (var entry : entries) {
            Check.eventually(
                    entry.name(), () -> entry.value().equals(config(entry.name()).value()));
        }
    }

    private void alter(List<AlterConfigOp> changes) throws Exception {
        admin.incrementalAlterConfigs(Map.of(resource(), changes)).all().get();
    }

    private ConfigEntry config(String name) throws Exception {
        return admin.describeConfigs(List.of(resource())).all().get().get(resource()).get(name);
    }

    private ConfigResource resource() {
        return new ConfigResource(ConfigResource.Type.GROUP, group);
    }

    private ShareGroupDescription describe() throws Exception {
        return admin.describeShareGroups(List.of(group)).all().get().get(group);
    }

    private void awaitEmptyGroup() throws Exception {
        Check.eventually("an empty group", () -> describe().groupState() == GroupState.EMPTY);
    }

    private boolean isListed() throws Exception {
        var groups = admin.listGroups(ListGroupsOptions.forShareGroups()).all().get();
        return groups.stream().map(GroupListing::groupId).anyMatch(group::equals);
    }

    private SharePartitionOffsetInfo offsets() throws Exception {
        var all = admin.listShareGroupOffsets(Map.of(group, new ListShareGroupOffsetsSpec()));
        return all.partitionsToOffsetInfo(group).get().get(new TopicPartition(topic, 0));
    }

    private long startOffset() throws Exception {
        var offsets = offsets();
        return offsets == null ? -1 : offsets.startOffset();
    }

    /** Unlike the start offset, the lag is up to date in Kafka. */
    private boolean hasNoLag() throws Exception {
        var offsets = offsets();
        return offsets != null && offsets.lag().equals(Optional.of(0L));
    }

    private void seek(long offset) throws Exception {
        var offsets = Map.of(new TopicPartition(topic, 0), offset);
        admin.alterShareGroupOffsets(group, offsets).all().get();
    }

    private void deleteOffsets() throws Exception {
        admin.deleteShareGroupOffsets(group, Set.of(topic)).all().get();
    }

    private void deleteGroup() throws Exception {
        admin.deleteShareGroups(List.of(group)).all().get();
    }
}
