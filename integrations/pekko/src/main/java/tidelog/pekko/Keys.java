package tidelog.pekko;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;

import java.util.Locale;

/**
 * The record keys of one persistence id.
 *
 * <pre>
 * topic    key                   value
 * journal  PERSISTENCE_ID        an event; its version is the sequence number
 * state    ID/deleted            the highest deleted sequence number, which is also its version
 * state    ID/snapshot/SEQUENCE  a snapshot
 * state    ID/list/INVERTED      the timestamp of that snapshot
 * </pre>
 *
 * <p>ID is the persistence id with `%` and `/` percent-encoded, so no id's keys start with the
 * prefix of another id. Only ID is hashed, so one append can write several of these keys. INVERTED
 * is Long.MAX_VALUE minus the sequence number, in 19 digits, so a scan finds the newest first.
 */
final class Keys {
    static final String DELIMITER = "/";

    /** Leaves room for the suffixes within the 480 bytes that a scan's prefix may have. */
    static final int MAX_ID_BYTES = 400;

    private final String persistenceId;
    private final String prefix;

    Keys(String persistenceId) {
        // UTF-8 replaces an unpaired surrogate with `?`, so two ids would share their keys.
        if (!UTF_8.newEncoder().canEncode(persistenceId)) {
            throw new IllegalArgumentException(
                    "persistence id \"" + persistenceId + "\" has an unpaired surrogate");
        }
        String id = persistenceId.replace("%", "%25").replace(DELIMITER, "%2F");
        int bytes = id.getBytes(UTF_8).length;
        if (bytes > MAX_ID_BYTES) {
            throw new IllegalArgumentException(
                    "persistence id \"%.40s...\" has %d bytes, but the limit is %d (/ and %% count as 3)"
                            .formatted(persistenceId, bytes, MAX_ID_BYTES));
        }
        this.persistenceId = persistenceId;
        this.prefix = id + DELIMITER;
    }

    String persistenceId() {
        return persistenceId;
    }

    ByteString events() {
        return ByteString.copyFromUtf8(persistenceId);
    }

    ByteString deletionMarker() {
        return ByteString.copyFromUtf8(prefix + "deleted");
    }

    ByteString snapshot(long sequenceNr) {
        return ByteString.copyFromUtf8(prefix + "snapshot/" + sequenceNr);
    }

    ByteString listPrefix() {
        return ByteString.copyFromUtf8(prefix + "list/");
    }

    ByteString listEntry(long sequenceNr) {
        String inverted = String.format(Locale.ROOT, "%019d", Long.MAX_VALUE - sequenceNr);
        return listPrefix().concat(ByteString.copyFromUtf8(inverted));
    }

    long sequenceNrOf(ByteString listEntry) {
        String inverted = listEntry.substring(listPrefix().size()).toStringUtf8();
        return Long.MAX_VALUE - Long.parseLong(inverted);
    }
}
