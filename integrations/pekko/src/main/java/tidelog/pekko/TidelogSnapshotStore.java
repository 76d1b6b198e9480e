package tidelog.pekko;

import static java.util.concurrent.CompletableFuture.completedFuture;

import com.google.protobuf.ByteString;
import com.typesafe.config.Config;

import org.apache.pekko.persistence.SelectedSnapshot;
import org.apache.pekko.persistence.SnapshotMetadata;
import org.apache.pekko.persistence.SnapshotSelectionCriteria;
import org.apache.pekko.persistence.snapshot.japi.SnapshotStore;

import scala.concurrent.Future;

import tidelog.v1.Key;

import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * The snapshot store plugin, `tidelog.snapshot-store`.
 *
 * <p>Each snapshot has two records, which are written and deleted atomically: the snapshot itself,
 * and a small list entry with its timestamp (see {@link Keys}). A load scans the list and then gets
 * one snapshot, so loading the latest snapshot takes two calls.
 */
public final class TidelogSnapshotStore extends SnapshotStore {
    /** The tombstones for one page fit into 1 MiB even with the longest persistence id. */
    private static final int PAGE_ENTRIES = 500;

    private static final int MAX_LOAD_ATTEMPTS = 5;

    private final Cluster cluster;
    private final Topic state;
    private final Codec codec;

    /** Pekko calls this with the plugin's section of the configuration. */
    public TidelogSnapshotStore(Config plugin) {
        Config config =
                plugin.withFallback(context().system().settings().config().getConfig("tidelog"));
        cluster = new Cluster(config);
        state = Topic.state(cluster, config);
        codec = new Codec(context().system());
    }

    @Override
    public void postStop() {
        cluster.close();
    }

    @Override
    public Future<Void> doSaveAsync(SnapshotMetadata metadata, Object snapshot) {
        var keys = new Keys(metadata.persistenceId());
        var entry = Codec.number(keys.listEntry(metadata.sequenceNr()), metadata.timestamp(), 0);
        return Futures.toScala(
                write(List.of(codec.encodeSnapshot(keys, metadata, snapshot), entry)));
    }

    @Override
    public Future<Optional<SelectedSnapshot>> doLoadAsync(
            String persistenceId, SnapshotSelectionCriteria criteria) {
        return Futures.toScala(load(new Keys(persistenceId), criteria, 1));
    }

    @Override
    public Future<Void> doDeleteAsync(SnapshotMetadata metadata) {
        var keys = new Keys(metadata.persistenceId());
        return Futures.toScala(delete(keys, List.of(metadata.sequenceNr())));
    }

    @Override
    public Future<Void> doDeleteAsync(String persistenceId, SnapshotSelectionCriteria criteria) {
        return Futures.toScala(deleteMatching(new Keys(persistenceId), criteria, ByteString.EMPTY));
    }

    private CompletableFuture<Optional<SelectedSnapshot>> load(
            Keys keys, SnapshotSelectionCriteria criteria, int attempt) {
        // The newest entry usually matches. Asking for more would make the broker skip over the
        // tombstones of all older snapshots.
        return findNewest(keys, criteria, ByteString.EMPTY, 1)
                .thenCompose(newest ->
                        newest.isPresent()
                                ? read(keys, criteria, newest.get(), attempt)
                                : completedFuture(Optional.empty()));
    }

    private CompletableFuture<Optional<Long>> findNewest(
            Keys keys, SnapshotSelectionCriteria criteria, ByteString cursor, int max) {
        return list(keys, criteria, cursor, max)
                .thenCompose(page ->
                        page.matches().isEmpty() && !page.next().isEmpty()
                                ? findNewest(keys, criteria, page.next(), PAGE_ENTRIES)
                                : completedFuture(page.matches().stream().findFirst()));
    }

    private CompletableFuture<Optional<SelectedSnapshot>> read(
            Keys keys, SnapshotSelectionCriteria criteria, long sequenceNr, int attempt) {
        return state.get(keys.snapshot(sequenceNr))
                .thenApply(Key.KeyRecord::getRecord)
                .thenCompose(record -> {
                    if (record.hasValue()) {
                        var found = codec.decodeSnapshot(keys, sequenceNr, record);
                        if (matches(criteria, sequenceNr, found.metadata().timestamp())) {
                            return completedFuture(Optional.of(found));
                        }
                    }
                    // The snapshot was deleted or replaced after the scan. Start again
                    // from the top, because a newer snapshot may exist now.
                    if (attempt == MAX_LOAD_ATTEMPTS) {
                        throw new IllegalStateException(
                                "snapshot %d of \"%s\" does not match its list entry"
                                        .formatted(sequenceNr, keys.persistenceId()));
                    }
                    return load(keys, criteria, attempt + 1);
                });
    }

    private CompletableFuture<Void> deleteMatching(
            Keys keys, SnapshotSelectionCriteria criteria, ByteString cursor) {
        return list(keys, criteria, cursor, PAGE_ENTRIES)
                .thenCompose(page -> delete(keys, page.matches()).thenApply(done -> page.next()))
                .thenCompose(next ->
                        next.isEmpty()
                                ? completedFuture(null)
                                : deleteMatching(keys, criteria, next));
    }

    private CompletableFuture<Void> delete(Keys keys, List<Long> sequenceNrs) {
        List<Key.KeyAppendRecord> tombstones = new ArrayList<>();
        for (long sequenceNr : sequenceNrs) {
            tombstones.add(Codec.tombstone(keys.snapshot(sequenceNr)));
            tombstones.add(Codec.tombstone(keys.listEntry(sequenceNr)));
        }
        return tombstones.isEmpty() ? completedFuture(null) : write(tombstones);
    }

    /** These appends have no conditions, so they cannot conflict. */
    private CompletableFuture<Void> write(List<Key.KeyAppendRecord> records) {
        return state.append(records).thenApply(appended -> null);
    }

    /** Matching sequence numbers, highest first. `next` is empty if no later page can match. */
    private record Page(List<Long> matches, ByteString next) {}

    private CompletableFuture<Page> list(
            Keys keys, SnapshotSelectionCriteria criteria, ByteString cursor, int max) {
        return state.scan(keys.listPrefix(), cursor, max)
                .thenApply(response -> select(keys, criteria, response));
    }

    private static Page select(
            Keys keys, SnapshotSelectionCriteria criteria, Key.KeyScanResponse response) {
        List<Long> matches = new ArrayList<>();
        for (Key.KeyRecord entry : response.getRecordsList()) {
            long sequenceNr = keys.sequenceNrOf(entry.getRecord().getKey());
            if (sequenceNr < criteria.minSequenceNr()) {
                return new Page(matches, ByteString.EMPTY);
            }
            long timestamp = Long.parseLong(entry.getRecord().getValue().toStringUtf8());
            if (matches(criteria, sequenceNr, timestamp)) {
                matches.add(sequenceNr);
            }
        }
        return new Page(matches, response.getCursor());
    }

    private static boolean matches(
            SnapshotSelectionCriteria criteria, long sequenceNr, long timestamp) {
        return criteria.minSequenceNr() <= sequenceNr
                && sequenceNr <= criteria.maxSequenceNr()
                && criteria.minTimestamp() <= timestamp
                && timestamp <= criteria.maxTimestamp();
    }
}
