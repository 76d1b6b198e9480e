//! Finds the replica in a consumer's rack (KIP-392).

use tidelog_metadata::Machine;
use tidelog_raft::Partition;
use tidelog_text::ListenerId;
use tidelog_types::{BrokerId, NodeId, Offset, RaftGroupId};

use crate::cluster::Cluster;

/// Whether this broker's replica may serve a consumer in `rack` at `offset`, although it does not
/// lead. Other racks are refused, or a consumer would stay on a former leader.
pub(crate) fn serves_as_follower(
    cluster: &Cluster,
    partition: &Partition,
    rack: &str,
    offset: Offset,
) -> bool {
    stays_in_rack(&cluster.machine(), partition.group(), cluster.me, rack)
        && partition.admit_follower_read(offset)
}

/// The follower to which this leader sends a consumer in `rack` that is connected to `listener`,
/// with its address.
pub(crate) fn read_replica(
    cluster: &Cluster,
    partition: &Partition,
    rack: &str,
    listener: &ListenerId,
) -> Option<(BrokerId, String)> {
    let machine = cluster.machine();
    let is_near = |node: &NodeId| stays_in_rack(&machine, partition.group(), *node, rack);
    if is_near(&cluster.me) || !machine.partition(partition.group())?.voters.iter().any(is_near) {
        return None;
    }
    let live = cluster.node.live();
    let followers = partition.current_followers().into_iter();
    followers
        .filter(|node| is_near(node) && live.contains(node))
        .find_map(|node| Some((node.broker, cluster.address(node.broker, listener)?)))
}

/// Whether `node` is in `rack`, and has a replica that is not about to move away.
fn stays_in_rack(machine: &Machine, group: RaftGroupId, node: NodeId, rack: &str) -> bool {
    let broker = machine.broker(node.broker).filter(|broker| !broker.is_draining);
    broker.is_some_and(|broker| broker.rack.as_deref() == Some(rack))
        && machine
            .partition(group)
            .is_some_and(|partition| partition.replicas.contains(&node.broker))
}
