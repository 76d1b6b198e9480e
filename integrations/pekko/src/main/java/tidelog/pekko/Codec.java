package tidelog.pekko;

import com.google.protobuf.ByteString;

import org.apache.pekko.actor.ActorRef;
import org.apache.pekko.actor.ActorSystem;
import org.apache.pekko.persistence.PersistentRepr;
import org.apache.pekko.persistence.PersistentRepr$;
import org.apache.pekko.persistence.SelectedSnapshot;
import org.apache.pekko.persistence.SnapshotMetadata;
import org.apache.pekko.persistence.journal.Tagged;
import org.apache.pekko.serialization.Serialization;
import org.apache.pekko.serialization.SerializationExtension;
import org.apache.pekko.serialization.Serializers;

import scala.Option;
import scala.jdk.javaapi.CollectionConverters;
import scala.jdk.javaapi.OptionConverters;

import tidelog.v1.Common;
import tidelog.v1.Key;

import java.util.Optional;

/**
 * Converts events and snapshots to records and back.
 *
 * <p>The value is the serialized payload without an envelope, so that other consumers can read it.
 * Everything else is in headers. They are text, except for the serialized metadata. An empty
 * manifest is omitted.
 */
final class Codec {
    private static final String EVENT_MANIFEST = "pekko-event-manifest";
    private static final String WRITER_UUID = "pekko-writer-uuid";
    private static final String TAG = "pekko-tag";
    private static final String TIMESTAMP = "pekko-timestamp";
    private static final String METADATA = "pekko-metadata";

    // The names of a serializer's headers start with PAYLOAD or METADATA.
    private static final String PAYLOAD = "pekko";
    private static final String SERIALIZER_ID = "-serializer-id";
    private static final String SERIALIZER_MANIFEST = "-serializer-manifest";

    private final Serialization serialization;

    Codec(ActorSystem system) {
        serialization = SerializationExtension.get(system);
    }

    Key.KeyAppendRecord encodeEvent(Keys keys, PersistentRepr event) {
        // The broker takes version 0 as "the next version", which would skip the conflict check.
        if (event.sequenceNr() < 1) {
            throw new IllegalArgumentException(
                    "sequence number " + event.sequenceNr() + " is not positive");
        }
        var record = Common.Record.newBuilder().setKey(keys.events());
        Object payload = event.payload();
        if (payload instanceof Tagged tagged) {
            payload = tagged.payload();
            CollectionConverters.asJava(tagged.tags()).forEach(tag -> addText(record, TAG, tag));
        }
        addContent(record, payload, event.metadata());
        addText(record, EVENT_MANIFEST, event.manifest());
        addText(record, WRITER_UUID, event.writerUuid());
        return Key.KeyAppendRecord.newBuilder()
                .setRecord(record)
                .setVersion(event.sequenceNr())
                .build();
    }

    PersistentRepr decodeEvent(Keys keys, Key.KeyRecord stored) {
        Common.Record record = stored.getRecord();
        PersistentRepr event =
                PersistentRepr$.MODULE$
                        .apply(
                                deserialize(record, PAYLOAD, record.getValue()),
                                stored.getVersion(),
                                keys.persistenceId(),
                                text(record, EVENT_MANIFEST),
                                false,
                                ActorRef.noSender(),
                                text(record, WRITER_UUID))
                        .withTimestamp(record.getTimeMs());
        return metadata(record).map(event::withMetadata).orElse(event);
    }

    Key.KeyAppendRecord encodeSnapshot(Keys keys, SnapshotMetadata metadata, Object snapshot) {
        var record = Common.Record.newBuilder().setKey(keys.snapshot(metadata.sequenceNr()));
        addContent(record, snapshot, metadata.metadata());
        addText(record, TIMESTAMP, Long.toString(metadata.timestamp()));
        return Key.KeyAppendRecord.newBuilder().setRecord(record).build();
    }

    SelectedSnapshot decodeSnapshot(Keys keys, long sequenceNr, Common.Record record) {
        var metadata =
                new SnapshotMetadata(
                        keys.persistenceId(),
                        sequenceNr,
                        Long.parseLong(text(record, TIMESTAMP)),
                        OptionConverters.toScala(metadata(record)));
        return SelectedSnapshot.create(metadata, deserialize(record, PAYLOAD, record.getValue()));
    }

    /** Returns a record whose value is a decimal number. Version 0 selects the next version. */
    static Key.KeyAppendRecord number(ByteString key, long number, long version) {
        var value = ByteString.copyFromUtf8(Long.toString(number));
        return Key.KeyAppendRecord.newBuilder()
                .setRecord(Common.Record.newBuilder().setKey(key).setValue(value))
                .setVersion(version)
                .build();
    }

    static Key.KeyAppendRecord tombstone(ByteString key) {
        var record = Common.Record.newBuilder().setKey(key);
        return Key.KeyAppendRecord.newBuilder().setRecord(record).build();
    }

    private void addContent(Common.Record.Builder record, Object payload, Option<Object> metadata) {
        record.setValue(serialize(record, PAYLOAD, payload));
        if (metadata.isDefined()) {
            ByteString bytes = serialize(record, METADATA, metadata.get());
            record.addHeadersBuilder().setName(METADATA).setValue(bytes);
        }
    }

    private Optional<Object> metadata(Common.Record record) {
        return header(record, METADATA).map(bytes -> deserialize(record, METADATA, bytes));
    }

    /** Serializes an object, and adds the headers that identify its serializer. */
    private ByteString serialize(Common.Record.Builder record, String prefix, Object object) {
        var serializer = serialization.findSerializerFor(object);
        addText(record, prefix + SERIALIZER_ID, Integer.toString(serializer.identifier()));
        addText(record, prefix + SERIALIZER_MANIFEST, Serializers.manifestFor(serializer, object));
        return ByteString.copyFrom(serialization.serialize(object).get());
    }

    private Object deserialize(Common.Record record, String prefix, ByteString bytes) {
        String id = text(record, prefix + SERIALIZER_ID);
        if (id.isEmpty()) {
            throw new IllegalStateException(
                    "a record with key \"%s\" lacks the header %s; only the plugin may write to its topics"
                            .formatted(record.getKey().toStringUtf8(), prefix + SERIALIZER_ID));
        }
        String manifest = text(record, prefix + SERIALIZER_MANIFEST);
        return serialization.deserialize(bytes.toByteArray(), Integer.parseInt(id), manifest).get();
    }

    private static void addText(Common.Record.Builder record, String name, String text) {
        if (text != null && !text.isEmpty()) {
            record.addHeadersBuilder().setName(name).setValue(ByteString.copyFromUtf8(text));
        }
    }

    private static String text(Common.Record record, String name) {
        return header(record, name).map(ByteString::toStringUtf8).orElse("");
    }

    private static Optional<ByteString> header(Common.Record record, String name) {
        return record.getHeadersList().stream()
                .filter(header -> header.getName().equals(name))
                .map(Common.RecordHeader::getValue)
                .findFirst();
    }
}
