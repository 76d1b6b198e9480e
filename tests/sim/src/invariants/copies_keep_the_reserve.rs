//! P22: a broker whose disk is below `storage.free_min` writes no copy of a partition.

/// What the disk traces for such a write, once the broker has had time to notice the free space.
pub(crate) const COPIED: &str = "wrote a copy into its reserve";

pub(crate) fn check(trace: &str) -> Result<(), String> {
    trace.lines().find(|line| line.contains(COPIED)).map_or(Ok(()), |line| Err(line.to_owned()))
}
