//! Compares the two clusters at the end of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tidelog_client::{Client, Offset, Position, Until};

use super::{EVENTS, Scenario, Site};
use crate::history::Place;
use crate::workload::Failure;

type Records = BTreeMap<Place, String>;

impl Scenario<'_> {
    /// Checks [`EVENTS`] after the failback. `uncopied` has the offsets that the rejoin has reported.
    pub(super) async fn check_events(&self, uncopied: &[Range<Offset>]) -> Result<(), Failure> {
        let primary = read_all(&self.primary, EVENTS).await?;
        let standby = read_all(&self.standby, EVENTS).await?;
        let violated = |what| self.stage.history.violated("failbacks_lose_nothing", what);
        primary.iter().chain(&standby).for_each(|(place, value)| self.saw(*place, value.clone()));
        let values = BTreeSet::from_iter(primary.values());
        if values.len() < primary.len() {
            violated("a record is in the log twice".to_owned());
        }
        for value in self.refused.borrow().iter().filter(|value| values.contains(value)) {
            violated(format!("{value} was refused or aborted, but can be read"));
        }
        for (place, value) in standby.iter().filter(|(place, _)| !primary.contains_key(place)) {
            violated(format!("{value} at {place:?} is only in the standby cluster"));
        }
        for (place @ (partition, offset), value) in &primary {
            let is_passed =
                standby.range(place..).next().is_some_and(|(next, _)| next.0 == *partition);
            if is_passed
                && standby.contains_key(place) == uncopied[partition.0 as usize].contains(offset)
            {
                violated(format!(
                    "{value} at {place:?} contradicts the uncopied offsets {uncopied:?}"
                ));
            }
        }
        // An open transaction can still hide the last records, so the caller repeats this.
        let acked = self.acked.borrow();
        if let Some(value) = acked.keys().find(|value| !values.contains(value)) {
            return Err(format!("the acked record {value} is missing").into());
        }
        self.count(
            "records copied back",
            acked.values().filter(|site| **site == Site::Standby).count(),
        );
        self.count(
            "partitions failed over with lag",
            uncopied.iter().filter(|range| !range.is_empty()).count(),
        );
        Ok(())
    }

    /// Fails unless both clusters return the same records of a topic that is still mirrored.
    pub(super) async fn compare(&self, topic: &str) -> Result<(), Failure> {
        let source = read_all(&self.primary, topic).await?;
        let copy = read_all(&self.standby, topic).await?;
        if let Some(place) =
            source.keys().chain(copy.keys()).find(|place| source.get(place) != copy.get(place))
        {
            let status = self.standby.list_mirrors().await;
            return Err(format!("{topic} differs at {place:?}: {status:?}").into());
        }
        self.count("records mirrored", copy.len());
        Ok(())
    }
}

async fn read_all(client: &Client, topic: &str) -> Result<Records, Failure> {
    let mut reader =
        client.reader().topic(topic, Position::Earliest).until(Until::End).build().await?;
    let mut records = Records::new();
    while let Some(record) = reader.recv().await? {
        records.insert(
            (record.partition, record.offset),
            String::from_utf8(record.value.unwrap_or_default().to_vec())?,
        );
    }
    Ok(records)
}
