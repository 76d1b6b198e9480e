package tidelog.pekko;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import static tidelog.pekko.Node.atomic;
import static tidelog.pekko.Node.event;
import static tidelog.pekko.Node.events;

import com.google.protobuf.ByteString;

import org.apache.pekko.actor.typed.ActorRef;
import org.apache.pekko.actor.typed.javadsl.Adapter;
import org.apache.pekko.persistence.AtomicWrite;
import org.apache.pekko.persistence.PersistentRepr;
import org.apache.pekko.persistence.journal.Tagged;
import org.apache.pekko.testkit.javadsl.TestKit;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.stream.LongStream;

/** Behaviour of the journal and the snapshot store that Pekko's TCK does not cover. */
@Timeout(120)
final class PersistenceTest {
    private static Node node;

    @BeforeAll
    static void start() {
        node = new Node();
    }

    @AfterAll
    static void stop() {
        node.close();
    }

    @Test
    void theExampleRecoversFromASnapshotAndEvents() throws Throwable {
        try (var first = new Node()) {
            var counter = Adapter.spawnAnonymous(first.system, new Counter("visits"));
            for (long amount = 1; amount <= 25; amount++) {
                add(first, counter, amount);
            }
            // Once events 1 to 10 are deleted, only a snapshot can restore the sum.
            while (!first.sequenceNrs("counter|visits").equals(range(11, 25))) {
                Thread.sleep(50);
            }
        }
        try (var second = new Node()) {
            assertEquals(Optional.of(20L), snapshotNr("counter|visits", Long.MAX_VALUE));
            var counter = Adapter.spawnAnonymous(second.system, new Counter("visits"));
            assertEquals(325 + 1000, add(second, counter, 1000));
        }
    }

    @Test
    void aSecondWriterIsRefused() throws Throwable {
        node.write(events("contended", 1, 2));
        try (var second = new Node()) {
            // Events 3 and 4 have free numbers, but they depend on the refused event 2.
            var failure =
                    assertThrows(
                            TidelogException.class,
                            () ->
                                    second.write(
                                            events("contended", 2, 3), events("contended", 4, 4)));
            assertEquals("CONDITION_FAILED", failure.error().getName());
            assertTrue(failure.getMessage().contains("another writer"), failure.getMessage());
        }
        assertEquals(range(1, 2), node.sequenceNrs("contended"));
    }

    @Test
    void aRejectedWriteLeavesAGap() throws Throwable {
        var rejected = atomic(List.of(event("gap", 2, "valid"), event("gap", 3, new Object())));
        node.write(events("gap", 1, 1), rejected, events("gap", 4, 4));
        assertEquals(List.of(1L, 4L), node.sequenceNrs("gap"));
    }

    @Test
    void recoveryWaitsForWritesInProgress() throws Throwable {
        var writes = range(1, 20).stream().map(n -> events("busy", n, n));
        node.startWrite(writes.toArray(AtomicWrite[]::new));
        assertEquals(range(1, 20), node.sequenceNrs("busy"));
    }

    @Test
    void aReplayContinuesAcrossPages() throws Throwable {
        node.write(events("long", 1, 1200));
        assertEquals(range(1, 1200), node.sequenceNrs("long"));
        assertEquals(700, node.replay("long", 700).size());
    }

    @Test
    void deletionNeverMovesBackwardsOrHidesLaterEvents() throws Throwable {
        node.deleteEvents("deleted", 3);
        node.write(events("deleted", 1, 5));
        assertEquals(range(1, 5), node.sequenceNrs("deleted"));

        node.deleteEvents("deleted", 4);
        node.deleteEvents("deleted", 2);
        assertEquals(range(5, 5), node.sequenceNrs("deleted"));

        node.deleteEvents("deleted", Long.MAX_VALUE);
        node.write(events("deleted", 6, 6));
        assertEquals(range(6, 6), node.sequenceNrs("deleted"));
    }

    @Test
    void otherConsumersCanReadEvents() throws Throwable {
        var tagged = event("readable", 1, new Tagged("hello", Set.of("red")));
        node.write(atomic(List.of(tagged.withManifest("v2").withMetadata("origin"))));

        var config = Node.config("test").getConfig("tidelog");
        try (var cluster = new Cluster(config)) {
            var key = ByteString.copyFromUtf8("readable");
            var record = Topic.journal(cluster, config).get(key).get().getRecord();
            assertEquals("hello", record.getValue().toStringUtf8());
            assertEquals(
                    List.of(
                            "pekko-tag=red",
                            "pekko-serializer-id=20",
                            "pekko-metadata-serializer-id=20",
                            "pekko-metadata=origin",
                            "pekko-event-manifest=v2",
                            "pekko-writer-uuid=writer"),
                    record.getHeadersList().stream()
                            .map(it -> it.getName() + "=" + it.getValue().toStringUtf8())
                            .filter(header -> header.startsWith("pekko-"))
                            .toList());
        }

        PersistentRepr replayed = node.replay("readable", 1).get(0);
        assertEquals("hello", replayed.payload());
        assertEquals("v2", replayed.manifest());
        assertTrue(replayed.timestamp() > 0);
    }

    @Test
    void anEmptyPayloadIsNotATombstone() throws Throwable {
        node.write(atomic(List.of(event("empty", 1, ""))));
        node.save("empty", "", 1);
        assertEquals("", node.replay("empty", 1).get(0).payload());
        assertEquals("", node.load("empty", 1).orElseThrow().snapshot());
    }

    @Test
    void similarPersistenceIdsDoNotShareData() throws Throwable {
        var ids = List.of("a", "a/", "a%2F", "a/list", "a/deleted", "a\0 ü🌊", "é".repeat(200));
        for (int i = 0; i < ids.size(); i++) {
            node.write(events(ids.get(i), 1, 10));
            node.deleteEvents(ids.get(i), i + 1);
            node.save(ids.get(i), ids.get(i), i + 1);
        }
        for (int i = 0; i < ids.size(); i++) {
            assertEquals(range(i + 2, 10), node.sequenceNrs(ids.get(i)));
            assertEquals(ids.get(i), node.load(ids.get(i), 10).orElseThrow().snapshot());
        }
    }

    @Test
    void anInvalidPersistenceIdFailsRecovery() {
        var tooLong =
                assertThrows(IllegalArgumentException.class, () -> node.replay("x".repeat(401), 1));
        assertTrue(tooLong.getMessage().contains("has 401 bytes, but the limit is 400"));
        assertThrows(IllegalArgumentException.class, () -> node.replay("\ud800", 1));
    }

    @Test
    void snapshotsAreFoundAndDeletedAcrossPages() {
        for (long from = 1; from <= 600; from += 100) {
            node.save("many", "state", LongStream.range(from, from + 100).toArray());
        }
        assertEquals(Optional.of(600L), snapshotNr("many", Long.MAX_VALUE));
        assertEquals(Optional.of(9L), snapshotNr("many", 9));

        node.deleteSnapshots("many", 3, 600);
        assertEquals(Optional.of(2L), snapshotNr("many", Long.MAX_VALUE));
        node.deleteSnapshots("many", 0, 2);
        assertEquals(Optional.empty(), snapshotNr("many", Long.MAX_VALUE));
    }

    @Test
    void aSnapshotCanExceedTheDefaultLimitOfGrpc() {
        String snapshot = "x".repeat(5 << 20);
        node.save("large", snapshot, 1);
        assertTrue(snapshot.equals(node.load("large", 1).orElseThrow().snapshot()));
    }

    private static long add(Node node, ActorRef<Counter.Add> counter, long amount) {
        var probe = new TestKit(node.system);
        counter.tell(new Counter.Add(amount, Adapter.toTyped(probe.getRef())));
        return probe.expectMsgClass(Node.TIMEOUT, Long.class);
    }

    private static Optional<Long> snapshotNr(String id, long max) {
        return node.load(id, max).map(snapshot -> snapshot.metadata().sequenceNr());
    }

    private static List<Long> range(long from, long to) {
        return LongStream.rangeClosed(from, to).boxed().toList();
    }
}
