//! The calls that this crate adds to a session.

use tidelog_proto::v1;

tidelog_core::calls! {
    /// The calls for conditional appends and reads by key.
    pub trait KeyCalls;
    /// Writes records to one partition if their conditions hold.
    append_conditionally(KeyAppendRequest) -> KeyAppendResponse = crate::append, Keys;
    /// Returns the latest record of a key.
    get_key(KeyGetRequest) -> KeyGetResponse = crate::get, Keys;
    /// Returns one page of a key's records.
    key_history(KeyHistoryRequest) -> KeyHistoryResponse = crate::history, Keys;
    /// Returns one page of the latest values of the keys with a prefix.
    scan_keys(KeyScanRequest) -> KeyScanResponse = crate::scan, Keys;
    /// Waits until a consumer group has committed the writes of a token.
    wait_for_group(WaitForGroupRequest) -> WaitForGroupResponse = crate::wait_for_group, Keys;
}
