package tidelog.pekko;

import static java.util.concurrent.CompletableFuture.completedFuture;

import com.typesafe.config.Config;

import org.apache.pekko.persistence.AtomicWrite;
import org.apache.pekko.persistence.PersistentRepr;
import org.apache.pekko.persistence.journal.japi.AsyncWriteJournal;

import scala.concurrent.Future;
import scala.jdk.javaapi.CollectionConverters;

import tidelog.v1.Key;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;

/**
 * The journal plugin, `tidelog.journal`.
 *
 * <p>An event's key is its persistence id, and its version is its sequence number. The broker
 * accepts a version only if the key's version is lower. That refuses a second writer, but allows
 * the gaps that rejected events leave.
 *
 * <p>Deletion only writes a marker, and replays start after it. The events stay in the log, so the
 * key's version is always the highest sequence number.
 */
public final class TidelogJournal extends AsyncWriteJournal {
    private static final int PAGE_RECORDS = 500;

    private final Cluster cluster;
    private final Topic journal;
    private final Topic state;
    private final Codec codec;

    /** For each persistence id with writes in progress, a future that succeeds when they end. */
    private final Map<String, CompletableFuture<Void>> writing = new ConcurrentHashMap<>();

    /** Pekko calls this with the plugin's section of the configuration. */
    public TidelogJournal(Config plugin) {
        Config config =
                plugin.withFallback(context().system().settings().config().getConfig("tidelog"));
        cluster = new Cluster(config);
        journal = Topic.journal(cluster, config);
        state = Topic.state(cluster, config);
        codec = new Codec(context().system());
    }

    @Override
    public void postStop() {
        cluster.close();
    }

    @Override
    public Future<Iterable<Optional<Exception>>> doAsyncWriteMessages(
            Iterable<AtomicWrite> writes) {
        List<Optional<Exception>> rejections = new ArrayList<>();
        Map<String, CompletableFuture<Void>> lastAppends = new HashMap<>();
        for (AtomicWrite write : writes) {
            List<Key.KeyAppendRecord> records;
            try {
                records = encode(write);
            } catch (Exception rejection) {
                rejections.add(Optional.of(rejection));
                continue;
            }
            rejections.add(Optional.empty());
            // Each append waits for the previous one, and is skipped if that one failed.
            String id = write.persistenceId();
            var previous = lastAppends.getOrDefault(id, writesEnded(id));
            lastAppends.put(id, previous.thenCompose(done -> append(id, records)));
        }
        lastAppends.forEach(this::trackWrites);
        var all =
                CompletableFuture.allOf(lastAppends.values().toArray(CompletableFuture<?>[]::new));
        return Futures.toScala(all.thenApply(done -> rejections));
    }

    @Override
    public Future<Long> doAsyncReadHighestSequenceNr(String persistenceId, long fromSequenceNr) {
        return Futures.toScala(highestSequenceNr(new Keys(persistenceId)));
    }

    @Override
    public Future<Void> doAsyncReplayMessages(
            String persistenceId, long from, long to, long max, Consumer<PersistentRepr> callback) {
        var keys = new Keys(persistenceId);
        return Futures.toScala(
                state.get(keys.deletionMarker())
                        .thenCompose(marker -> {
                            long first = Math.max(from, marker.getVersion() + 1);
                            return replay(new Replay(keys, first, to, callback), 0, max);
                        }));
    }

    @Override
    public Future<Void> doAsyncDeleteMessagesTo(String persistenceId, long to) {
        var keys = new Keys(persistenceId);
        // A marker above the highest sequence number would hide events that are written later.
        return Futures.toScala(
                highestSequenceNr(keys)
                        .thenCompose(highest -> markDeleted(keys, Math.min(to, highest))));
    }

    private List<Key.KeyAppendRecord> encode(AtomicWrite write) {
        var keys = new Keys(write.persistenceId());
        return CollectionConverters.asJava(write.payload()).stream()
                .map(event -> codec.encodeEvent(keys, event))
                .toList();
    }

    private CompletableFuture<Void> append(String id, List<Key.KeyAppendRecord> records) {
        return journal.append(records)
                .thenAccept(response -> {
                    if (response.hasConflict()) {
                        throw conflict(id, records.get(0), response.getConflict());
                    }
                });
    }

    private static TidelogException conflict(
            String id, Key.KeyAppendRecord first, Key.Conflict conflict) {
        return new TidelogException(
                "cannot write event %d of \"%s\": another writer has used the persistence id"
                        .formatted(first.getVersion(), id),
                new TidelogException(conflict.getError()));
    }

    private void trackWrites(String id, CompletableFuture<Void> lastAppend) {
        CompletableFuture<Void> ended = lastAppend.exceptionally(failure -> null);
        writing.put(id, ended);
        ended.thenRun(() -> writing.remove(id, ended));
    }

    private CompletableFuture<Void> writesEnded(String id) {
        return writing.getOrDefault(id, completedFuture(null));
    }

    /** Waits for writes in progress, or a restarted actor would reuse their sequence numbers. */
    private CompletableFuture<Long> highestSequenceNr(Keys keys) {
        return writesEnded(keys.persistenceId())
                .thenCompose(done -> journal.get(keys.events()))
                .thenApply(Key.KeyRecord::getVersion);
    }

    private CompletableFuture<Void> markDeleted(Keys keys, long to) {
        if (to < 1) {
            return completedFuture(null);
        }
        // The version keeps the marker from moving backwards. A conflict means that the marker is
        // already at `to` or beyond, which is a success.
        return state.append(List.of(Codec.number(keys.deletionMarker(), to, to)))
                .thenApply(appendedOrConflict -> null);
    }

    private record Replay(Keys keys, long from, long to, Consumer<PersistentRepr> callback) {}

    private CompletableFuture<Void> replay(Replay replay, long offset, long remaining) {
        if (remaining <= 0 || replay.from() > replay.to()) {
            return completedFuture(null);
        }
        var request =
                Key.KeyHistoryRequest.newBuilder()
                        .setKey(replay.keys().events())
                        .setMinVersion(replay.from())
                        .setMaxVersion(replay.to())
                        .setMinOffset(offset)
                        .setMaxRecords((int) Math.min(remaining, PAGE_RECORDS));
        return journal.history(request).thenCompose(page -> deliver(replay, page, remaining));
    }

    private CompletableFuture<Void> deliver(
            Replay replay, Key.KeyHistoryResponse page, long remaining) {
        for (Key.KeyRecord record : page.getRecordsList()) {
            replay.callback().accept(codec.decodeEvent(replay.keys(), record));
        }
        return page.hasNextOffset()
                ? replay(replay, page.getNextOffset(), remaining - page.getRecordsCount())
                : completedFuture(null);
    }
}
