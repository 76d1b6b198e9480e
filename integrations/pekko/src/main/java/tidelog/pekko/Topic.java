package tidelog.pekko;

import com.google.protobuf.ByteString;
import com.typesafe.config.Config;

import io.grpc.MethodDescriptor;

import tidelog.v1.Admin;
import tidelog.v1.AdminServiceGrpc;
import tidelog.v1.Common;
import tidelog.v1.Key;
import tidelog.v1.KeyServiceGrpc;

import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;

/** A versioned topic that is created on first use. All reads are linearizable. */
final class Topic {
    private static final int TOPIC_ALREADY_EXISTS = 36;

    private final Cluster cluster;
    private final Admin.NewTopic definition;
    private final String name;
    private final int timeoutMs;

    /** Completes when the topic exists. Null before the first use. */
    private CompletableFuture<?> created;

    static Topic journal(Cluster cluster, Config config) {
        // The policy is explicit because a cluster default of `compact` would discard events.
        return new Topic(cluster, config, "journal-topic", Map.of("cleanup.policy", "delete"));
    }

    static Topic state(Cluster cluster, Config config) {
        var configs =
                Map.of("cleanup.policy", "compact", "key.partition.delimiter", Keys.DELIMITER);
        return new Topic(cluster, config, "state-topic", configs);
    }

    private Topic(Cluster cluster, Config config, String section, Map<String, String> configs) {
        Config settings = config.getConfig(section);
        this.cluster = cluster;
        name = settings.getString("name");
        timeoutMs = cluster.requestTimeoutMs();
        var topic =
                Admin.NewTopic.newBuilder()
                        .setName(name)
                        .setPartitions(settings.getInt("partitions"))
                        .setReplicationFactor(settings.getInt("replication-factor"));
        topic.addConfigsBuilder().setName("key.versions").setValue("true");
        topic.addConfigsBuilder()
                .setName("max.message.bytes")
                .setValue(settings.getBytes("max-message-size").toString());
        configs.forEach((key, value) -> topic.addConfigsBuilder().setName(key).setValue(value));
        definition = topic.build();
        if (!config.getBoolean("create-topics")) {
            created = CompletableFuture.completedFuture(null);
        }
    }

    /** Writes all records or none. Every retry has the same id, so it cannot write twice. */
    CompletableFuture<Key.KeyAppendResponse> append(List<Key.KeyAppendRecord> records) {
        var request =
                Key.KeyAppendRequest.newBuilder()
                        .setTopic(name)
                        .addAllRecords(records)
                        .setId(UUID.randomUUID().toString())
                        .setTimeoutMs(timeoutMs);
        return call(KeyServiceGrpc.getAppendMethod(), request.build());
    }

    /** Returns a key's latest record. An unknown key yields version 0 and no value. */
    CompletableFuture<Key.KeyRecord> get(ByteString key) {
        var request =
                Key.KeyGetRequest.newBuilder().setTopic(name).setKey(key).setTimeoutMs(timeoutMs);
        return call(KeyServiceGrpc.getGetMethod(), request.build())
                .thenApply(Key.KeyGetResponse::getRecord);
    }

    CompletableFuture<Key.KeyHistoryResponse> history(Key.KeyHistoryRequest.Builder request) {
        request.setTopic(name).setTimeoutMs(timeoutMs);
        return call(KeyServiceGrpc.getHistoryMethod(), request.build());
    }

    CompletableFuture<Key.KeyScanResponse> scan(ByteString prefix, ByteString cursor, int max) {
        var request =
                Key.KeyScanRequest.newBuilder()
                        .setTopic(name)
                        .setPrefix(prefix)
                        .setCursor(cursor)
                        .setMaxRecords(max)
                        .setTimeoutMs(timeoutMs);
        return call(KeyServiceGrpc.getScanMethod(), request.build());
    }

    private <Q, R> CompletableFuture<R> call(MethodDescriptor<Q, R> method, Q request) {
        return ensureCreated().thenCompose(exists -> cluster.call(method, request));
    }

    private synchronized CompletableFuture<?> ensureCreated() {
        if (created == null || created.isCompletedExceptionally()) {
            var request =
                    Admin.CreateTopicsRequest.newBuilder()
                            .addTopics(definition)
                            .setTimeoutMs(timeoutMs)
                            .build();
            created = cluster.call(AdminServiceGrpc.getCreateTopicsMethod(), request, Topic::error);
        }
        return created;
    }

    private static Common.Error error(Admin.CreateTopicsResponse response) {
        Admin.CreateTopicsResult result = response.getResults(0);
        boolean exists = !result.hasError() || result.getError().getCode() == TOPIC_ALREADY_EXISTS;
        return exists ? null : result.getError();
    }
}
