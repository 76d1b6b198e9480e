package tidelog.pekko;

import static org.junit.jupiter.api.Assertions.assertInstanceOf;

import com.typesafe.config.Config;
import com.typesafe.config.ConfigFactory;

import org.apache.pekko.actor.ActorRef;
import org.apache.pekko.actor.ActorSystem;
import org.apache.pekko.persistence.AtomicWrite;
import org.apache.pekko.persistence.DeleteMessagesSuccess;
import org.apache.pekko.persistence.DeleteSnapshotsSuccess;
import org.apache.pekko.persistence.JournalProtocol;
import org.apache.pekko.persistence.Persistence;
import org.apache.pekko.persistence.PersistentEnvelope;
import org.apache.pekko.persistence.PersistentRepr;
import org.apache.pekko.persistence.PersistentRepr$;
import org.apache.pekko.persistence.SaveSnapshotSuccess;
import org.apache.pekko.persistence.SelectedSnapshot;
import org.apache.pekko.persistence.SnapshotMetadata;
import org.apache.pekko.persistence.SnapshotProtocol;
import org.apache.pekko.persistence.SnapshotSelectionCriteria;
import org.apache.pekko.testkit.javadsl.TestKit;

import scala.jdk.javaapi.CollectionConverters;
import scala.jdk.javaapi.OptionConverters;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.LongStream;

/** An actor system, with blocking calls to its journal and its snapshot store. */
final class Node implements AutoCloseable {
    static final Duration TIMEOUT = Duration.ofSeconds(40);

    final ActorSystem system;
    private final ActorRef journal;
    private final ActorRef snapshots;

    Node() {
        this(Map.of());
    }

    /** The overrides are relative to the section `tidelog`. */
    Node(Map<String, ?> overrides) {
        var config =
                ConfigFactory.parseMap(overrides).atKey("tidelog").withFallback(config("test"));
        system = ActorSystem.create("test", config);
        Persistence persistence = Persistence.get(system);
        journal = persistence.journalFor("tidelog.journal", ConfigFactory.empty());
        snapshots = persistence.snapshotStoreFor("tidelog.snapshot-store", ConfigFactory.empty());
    }

    static String environment(String name) {
        return Objects.requireNonNull(
                System.getenv(name), name + " is not set; run integrations/pekko/test");
    }

    static Config config(String topicPrefix) {
        return ConfigFactory.parseString(
                        """
                        pekko.loglevel = WARNING
                        pekko.test.single-expect-default = 40s
                        pekko.persistence.journal.plugin = tidelog.journal
                        pekko.persistence.snapshot-store.plugin = tidelog.snapshot-store
                        tidelog.bootstrap = "%1$s"
                        tidelog.journal-topic { name = %2$s-journal, partitions = 3 }
                        tidelog.state-topic { name = %2$s-state, partitions = 3 }
                        """
                                .formatted(environment("TEST_BOOTSTRAP"), topicPrefix))
                .withFallback(ConfigFactory.defaultReference());
    }

    static PersistentRepr event(String id, long sequenceNr, Object payload) {
        return PersistentRepr$.MODULE$.apply(payload, sequenceNr, id, "", false, null, "writer");
    }

    /** Returns an atomic write of the events `from` to `to`, whose payloads are their numbers. */
    static AtomicWrite events(String id, long from, long to) {
        return atomic(LongStream.rangeClosed(from, to).mapToObj(n -> event(id, n, n)).toList());
    }

    static AtomicWrite atomic(List<PersistentRepr> events) {
        return new AtomicWrite(CollectionConverters.asScala(events).toList());
    }

    /** Sends the writes in one call, and throws the journal's failure, if any. */
    void write(AtomicWrite... writes) throws Throwable {
        if (next(startWrite(writes)) instanceof JournalProtocol.WriteMessagesFailed failed) {
            throw failed.cause();
        }
    }

    TestKit startWrite(AtomicWrite... writes) {
        var probe = new TestKit(system);
        var messages = CollectionConverters.asScala(List.<PersistentEnvelope>of(writes)).toList();
        journal.tell(new JournalProtocol.WriteMessages(messages, probe.getRef(), 1), null);
        return probe;
    }

    List<PersistentRepr> replay(String id, long max) throws Throwable {
        var probe = new TestKit(system);
        journal.tell(
                new JournalProtocol.ReplayMessages(1, Long.MAX_VALUE, max, id, probe.getRef()),
                null);
        List<PersistentRepr> events = new ArrayList<>();
        while (true) {
            Object message = next(probe);
            if (message instanceof JournalProtocol.ReplayedMessage replayed) {
                events.add(replayed.persistent());
            } else if (message instanceof JournalProtocol.ReplayMessagesFailure failure) {
                throw failure.cause();
            } else {
                return events;
            }
        }
    }

    List<Long> sequenceNrs(String id) throws Throwable {
        return replay(id, Long.MAX_VALUE).stream().map(PersistentRepr::sequenceNr).toList();
    }

    void deleteEvents(String id, long to) {
        var probe = new TestKit(system);
        journal.tell(new JournalProtocol.DeleteMessagesTo(id, to, probe.getRef()), null);
        assertInstanceOf(DeleteMessagesSuccess.class, next(probe));
    }

    /** Saves the snapshot under each of the sequence numbers, concurrently. */
    void save(String id, Object snapshot, long... sequenceNrs) {
        var probe = new TestKit(system);
        for (long sequenceNr : sequenceNrs) {
            var metadata = new SnapshotMetadata(id, sequenceNr, 0);
            snapshots.tell(new SnapshotProtocol.SaveSnapshot(metadata, snapshot), probe.getRef());
        }
        for (int i = 0; i < sequenceNrs.length; i++) {
            probe.expectMsgClass(TIMEOUT, SaveSnapshotSuccess.class);
        }
    }

    Optional<SelectedSnapshot> load(String id, long maxSequenceNr) {
        var probe = new TestKit(system);
        var latest = SnapshotSelectionCriteria.latest();
        snapshots.tell(
                new SnapshotProtocol.LoadSnapshot(id, latest, maxSequenceNr), probe.getRef());
        var result = probe.expectMsgClass(TIMEOUT, SnapshotProtocol.LoadSnapshotResult.class);
        return OptionConverters.toJava(result.snapshot());
    }

    void deleteSnapshots(String id, long from, long to) {
        var probe = new TestKit(system);
        var criteria = SnapshotSelectionCriteria.create(to, Long.MAX_VALUE, from, 0);
        snapshots.tell(new SnapshotProtocol.DeleteSnapshots(id, criteria), probe.getRef());
        probe.expectMsgClass(TIMEOUT, DeleteSnapshotsSuccess.class);
    }

    @Override
    public void close() {
        TestKit.shutdownActorSystem(system, true);
    }

    private static Object next(TestKit probe) {
        return probe.expectMsgClass(TIMEOUT, Object.class);
    }
}
