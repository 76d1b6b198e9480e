//! An object store with outages, slow and lost responses, and uploads that arrive late.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tidelog_remote::{Bucket, Error, Folder, Listing, MemoryStore, ObjectKind, Store};
use tidelog_state::ClusterId;
use tidelog_state::archive::Origin;
use tidelog_types::sync::MutexExt;
use tidelog_types::{PartitionId, TopicId};
use tokio::time::sleep;

use crate::dice::Dice;
use crate::history::Shared;
use crate::plan::Plan;
use crate::trace::Trace;
use crate::workload::now;

/// One broker's way to the store that all brokers share.
#[derive(Clone, Debug)]
pub(crate) struct SimStore {
    broker: u32,
    objects: Arc<MemoryStore>,
    state: Arc<Mutex<State>>,
    history: Shared,
    trace: Trace,
}

#[derive(Debug)]
struct State {
    dice: Dice,
    /// When each fault lasts, and its broker if it does not affect all.
    faults: Vec<(Range<Duration>, Option<u32>, Fault)>,
    /// The uploads that have failed for their callers, and when and where they arrive.
    late: Vec<(Duration, Arc<MemoryStore>, String, Vec<Bytes>)>,
    /// The broker that gets another store when it starts, and that store.
    stray: Option<(u32, Arc<MemoryStore>)>,
    /// The end of the folder names whose listings wrongly come back empty.
    hidden: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Down,
    /// Only uploads fail.
    Full,
    Slow,
    LostResponse,
    LateUpload,
}

impl SimStore {
    pub(crate) fn new(plan: &Plan, history: &Shared, trace: &Trace) -> Self {
        let state = State {
            dice: Dice::new(plan.seed, "object store"),
            faults: Vec::new(),
            late: Vec::new(),
            stray: None,
            hidden: None,
        };
        let store = Self {
            broker: 0,
            objects: Arc::default(),
            state: Arc::new(Mutex::new(state)),
            history: history.clone(),
            trace: trace.clone(),
        };
        if let Some(first) = plan.faults.first().filter(|_| plan.tiering) {
            store.add_faults(first.at..plan.heal, plan.machines());
        }
        store
    }

    pub(crate) fn for_broker(&self, broker: u32) -> Self {
        Self { broker, ..self.clone() }
    }

    /// The store that a starting broker finds.
    pub(crate) fn mounted(&self) -> Self {
        match &self.state.locked().stray {
            Some((broker, other)) if *broker == self.broker => {
                Self { objects: Arc::clone(other), ..self.clone() }
            }
            _ => self.clone(),
        }
    }

    /// Gives a broker an empty store from its next start on. Returns the objects of the last such store.
    pub(super) fn misdirect(&self, broker: Option<u32>) -> Vec<String> {
        let last = std::mem::replace(
            &mut self.state.locked().stray,
            broker.map(|broker| (broker, Arc::default())),
        );
        last.map(|(_, other)| other.objects().keys().cloned().collect()).unwrap_or_default()
    }

    /// Makes the listings of folders whose names end with `suffix` succeed without any object.
    pub(super) fn hide(&self, suffix: Option<&'static str>) {
        self.state.locked().hidden = suffix;
    }

    /// Whether any object contains `value`.
    pub(crate) fn holds(&self, value: &str) -> bool {
        self.objects
            .objects()
            .values()
            .any(|object| memchr::memmem::find(object, value.as_bytes()).is_some())
    }

    pub(super) fn add_faults(&self, mut time: Range<Duration>, brokers: u32) {
        use Fault::{Down, Full, LateUpload, LostResponse, Slow};
        let State { dice, faults, .. } = &mut *self.state.locked();
        while !time.is_empty() {
            let end = time.end.min(time.start + dice.ms(200..6_000));
            let broker = dice.percent(30).then(|| dice.within(1..u64::from(brokers) + 1) as u32);
            faults.push((
                time.start..end,
                broker,
                dice.pick(&[Down, Full, Slow, LostResponse, LateUpload]),
            ));
            time.start = end + dice.ms(0..10_000);
        }
    }

    /// The fault of the next request, and its latency in each direction.
    fn draw(&self) -> (Option<Fault>, [Duration; 2]) {
        let State { dice, faults, late, .. } = &mut *self.state.locked();
        for (_, objects, name, parts) in late.extract_if(.., |(time, ..)| *time <= now()) {
            drop(objects.put(name, parts));
        }
        let current = faults.iter().find(|(time, broker, _)| {
            time.contains(&now()) && broker.is_none_or(|broker| broker == self.broker)
        });
        let fault = current
            .map(|(.., fault)| *fault)
            .filter(|fault| matches!(fault, Fault::Down | Fault::Full) || dice.percent(50));
        let ms_max = if fault == Some(Fault::Slow) { 2_000 } else { 10 };
        (fault, [dice.ms(0..ms_max), dice.ms(0..ms_max)])
    }

    fn request<'a, T: Send, F: Future<Output = Result<T, Error>> + Send>(
        &'a self,
        what: &'static str,
        name: String,
        execute: impl FnOnce(String, Option<Fault>) -> F + Send + 'a,
    ) -> BoxFuture<'a, Result<T, Error>> {
        async move {
            let (fault, [there, back]) = self.draw();
            sleep(there).await;
            self.trace.operation(format_args!("store {} {what} {name} {fault:?}", self.broker));
            self.history.lock().tiering.count(format!("store {what}s"), 1);
            self.history.lock().tiering.count("store faults", fault.is_some().into());
            let result = if fault == Some(Fault::Down) {
                Err(unavailable())
            } else {
                execute(name, fault).await
            };
            sleep(back).await;
            if fault == Some(Fault::LostResponse) { Err(unavailable()) } else { result }
        }
        .boxed()
    }

    /// Whether a restore of the object's partition would need it now.
    async fn is_needed(&self, name: &str) -> Option<bool> {
        let [cluster, "topics", topic, partition, _, id] = Vec::from_iter(name.split('/'))[..]
        else {
            return None;
        };
        let origin =
            Origin::new(ClusterId(cluster.parse::<TopicId>().ok()?.0), topic.parse().ok()?);
        let partition = PartitionId(partition.parse().ok()?);
        let bucket = Bucket::new(Arc::clone(&self.objects) as _, origin.cluster, 0);
        let folder = Folder::partition(origin, partition, ObjectKind::Manifest);
        let (newest, _) = bucket.ids(&folder).await.ok()?.pop()?;
        let mut needed = vec![newest];
        for row in bucket.manifest(&folder, newest).await.ok()?.0.rows {
            needed.push(row.id);
            needed.extend(bucket.data_rows(partition, row).await.ok()?.iter().map(|row| row.id));
        }
        Some(needed.contains(&tidelog_state::archive::ObjectId::parse(id)?))
    }
}

impl Store for SimStore {
    fn put(&self, name: String, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), Error>> {
        self.request("upload", name, move |name, fault| async move {
            if self.objects.objects().get(&name).is_some_and(|old| *old != parts.concat()) {
                self.history.violated("objects_never_change", name.clone());
            }
            match fault {
                Some(Fault::Full) => {}
                Some(Fault::LateUpload) => {
                    let State { dice, late, .. } = &mut *self.state.locked();
                    late.push((now() + dice.ms(0..5_000), Arc::clone(&self.objects), name, parts));
                }
                _ => return self.objects.put(name, parts).await,
            }
            Err(unavailable())
        })
    }

    fn get(&self, name: String, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, Error>> {
        self.request("download", name, |name, _| self.objects.get(name, range))
    }

    fn size(&self, name: String) -> BoxFuture<'_, Result<u64, Error>> {
        self.request("size check", name, |name, _| self.objects.size(name))
    }

    fn list(&self, folder: String) -> BoxFuture<'_, Result<Listing, Error>> {
        self.request("listing", folder, move |folder, _| async move {
            let is_hidden =
                self.state.locked().hidden.is_some_and(|suffix| folder.ends_with(suffix));
            if is_hidden { Ok(Listing::default()) } else { self.objects.list(folder).await }
        })
    }

    fn delete(&self, name: String) -> BoxFuture<'_, Result<(), Error>> {
        self.request("deletion", name, move |name, _| async move {
            if self.is_needed(&name).await == Some(true) {
                self.history.violated(
                    "needed_objects_stay",
                    format!("broker {} deleted {name}", self.broker),
                );
            }
            self.objects.delete(name).await
        })
    }
}

fn unavailable() -> Error {
    Error::Unavailable("the simulated object store has failed".to_owned())
}
