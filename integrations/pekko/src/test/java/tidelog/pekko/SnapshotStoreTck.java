package tidelog.pekko;

import org.apache.pekko.persistence.CapabilityFlag;
import org.apache.pekko.persistence.japi.snapshot.JavaSnapshotStoreSpec;

/** Pekko's SnapshotStoreSpec with every optional capability. */
public final class SnapshotStoreTck extends JavaSnapshotStoreSpec {
    private static final long serialVersionUID = 1;

    public SnapshotStoreTck() {
        super(Node.config("snapshot-tck"));
    }

    @Override
    public CapabilityFlag supportsSerialization() {
        return CapabilityFlag.on();
    }

    @Override
    public CapabilityFlag supportsMetadata() {
        return CapabilityFlag.on();
    }
}
