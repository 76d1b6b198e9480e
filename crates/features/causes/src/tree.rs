//! Links events to their causes, and lists them as trees. Headers come from clients, so the links can
//! have cycles.

use std::collections::{BTreeMap, BTreeSet};

use tidelog_proto::v1::{self, TracedEvent};
use tidelog_types::event::RecordPosition;
use tidelog_types::{CollectTree, Tree};

use crate::node::Node;

/// Events, by position and by id.
#[derive(Debug, Default)]
pub(crate) struct Graph {
    nodes: BTreeMap<RecordPosition, Node>,
    ids: BTreeMap<String, RecordPosition>,
}

impl Graph {
    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Adds an event, and returns whether it is new.
    pub(crate) fn insert(&mut self, node: Node) -> bool {
        if let Some(id) = node.id.clone().filter(|_| node.dead_letter.is_none()) {
            self.ids.entry(id).or_insert_with(|| node.position.clone());
        }
        self.nodes.insert(node.position.clone(), node).is_none()
    }

    /// The ids and correlation ids of all events so far.
    pub(crate) fn flow_ids(&self) -> BTreeSet<String> {
        self.nodes
            .values()
            .flat_map(|it| [&it.id, &it.correlation_id])
            .flatten()
            .cloned()
            .collect_tree()
    }

    /// The ids of those events in the tree of `requested` that have no correlation id.
    pub(crate) fn uncorrelated_ids(
        &self,
        requested: &RecordPosition,
        count_max: usize,
    ) -> Vec<String> {
        let ids = self.events(requested, count_max).into_iter().map(|event| event.id);
        ids.filter(|id| self.ids.get(id).is_some_and(|it| self.nodes[it].correlation_id.is_none()))
            .collect()
    }

    /// The earliest known cause of the event at `position`, or that event itself.
    pub(crate) fn root_of(&self, position: &RecordPosition) -> &Node {
        let (mut node, mut seen) = (&self.nodes[position], BTreeSet::from_items([position]));
        while let Some(cause) = self.cause_of(node).filter(|it| seen.insert(&it.position)) {
            node = cause;
        }
        node
    }

    fn cause_of(&self, node: &Node) -> Option<&Node> {
        let at_position = node.cause.as_ref().and_then(|it| self.nodes.get(it));
        let by_id = || self.nodes.get(self.ids.get(node.causation_id.as_ref()?)?);
        at_position.filter(|it| node.is_caused_by(it)).or_else(by_id)
    }

    /// Lists the tree of the `requested` event, and then the other trees of its flow.
    pub(crate) fn events(&self, requested: &RecordPosition, count_max: usize) -> Vec<TracedEvent> {
        let mut newest_first = Vec::from_iter(self.nodes.values());
        newest_first.sort_by_key(|node| (node.time_ms, &node.position));
        newest_first.reverse();
        let (root, flow) = (self.root_of(requested), &self.nodes[requested].correlation_id);
        let (mut effects, mut stack) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for node in newest_first {
            match self.cause_of(node) {
                Some(cause) => effects.entry(&cause.position).or_default().push(node),
                None if flow.is_some() && node.correlation_id == *flow => {
                    stack.push((node, None, 0))
                }
                None => {}
            }
        }
        stack.push((root, None, 0));
        let (mut events, mut seen) = (Vec::new(), BTreeSet::new());
        while let Some((node, cause, depth)) = stack.pop().filter(|_| events.len() < count_max) {
            if seen.insert(&node.position) {
                events.push(TracedEvent {
                    depth,
                    requested: node.position == *requested,
                    ..traced(node, cause)
                });
                let effects = effects.get(&node.position).into_iter().flatten();
                stack.extend(effects.map(|effect| (*effect, Some(node), depth + 1)));
            }
        }
        events
    }
}

fn traced(node: &Node, cause: Option<&Node>) -> TracedEvent {
    let RecordPosition { topic, partition, offset, .. } = &node.position;
    let named_cause =
        || node.causation_id.clone().or_else(|| node.cause.as_ref().map(ToString::to_string));
    TracedEvent {
        position: Some(v1::RecordPosition {
            topic: topic.to_string(),
            partition: partition.0,
            offset: offset.to_wire(),
        }),
        id: node.id.clone().unwrap_or_default(),
        event_type: node.event_type.clone(),
        key: node.key.clone(),
        time_ms: node.time_ms,
        latency_ms: cause.map(|cause| node.time_ms.saturating_sub(cause.time_ms)),
        dead_letter: node.dead_letter.clone(),
        missing_cause: named_cause().filter(|_| cause.is_none()),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use tidelog_proto::v1::{Record, RecordHeader};

    use super::*;

    /// Lists the events of one topic, each given by its headers, as `depth:offset`.
    fn list(events: &[&[(&str, &'static str)]], requested: usize) -> Vec<String> {
        let position = |offset: usize| format!("t/0@{offset}").parse::<RecordPosition>().unwrap();
        let mut graph = Graph::default();
        for (offset, headers) in events.iter().enumerate() {
            let header = |(name, value): &(&str, &'static str)| RecordHeader {
                name: (*name).to_owned(),
                value: Some((*value).into()),
            };
            let record =
                Record { headers: headers.iter().map(header).collect(), ..Default::default() };
            graph.insert(Node::new(position(offset), &record));
        }
        let line = |it: TracedEvent| {
            let missing =
                it.missing_cause.map(|cause| format!(" after {cause}")).unwrap_or_default();
            format!("{}:{}{missing}", it.depth, it.position.unwrap().offset)
        };
        graph.events(&position(requested), 100).into_iter().map(line).collect()
    }

    #[test]
    fn events_are_linked_by_position_by_id_and_as_dead_letters() {
        let flow = ("ce_correlationid", "a");
        let events: [&[_]; 6] = [
            &[("ce_id", "a")],
            &[("ce_id", "b"), ("ce_causationid", "a"), ("tidelog-cause", "t/0@5"), flow],
            &[("tidelog-cause", "t/0@0")],
            &[
                ("ce_id", "b"),
                ("dlq.original.topic", "t"),
                ("dlq.original.partition", "0"),
                ("dlq.original.offset", "1"),
            ],
            &[("ce_causationid", "lost"), flow],
            &[("ce_id", "unrelated")],
        ];
        assert_eq!(list(&events, 1), ["0:0", "1:1", "2:3", "1:2", "0:4 after lost"]);
    }

    #[test]
    fn a_cycle_is_listed_once() {
        let events: [&[_]; 2] = [&[("tidelog-cause", "t/0@1")], &[("tidelog-cause", "t/0@0")]];
        assert_eq!(list(&events, 0), ["0:1 after t/0@0", "1:0"]);
    }
}
