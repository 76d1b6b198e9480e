//! Wakes only the tasks that wait for one key, such as one consumer group or one topic.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tidelog_types::sync::MutexExt;
use tokio::sync::watch;

/// A notification channel for each key that has a subscriber.
#[derive(Debug)]
pub struct Signals<K>(Mutex<Channels<K>>);

#[derive(Debug)]
struct Channels<K> {
    by_key: BTreeMap<K, watch::Sender<()>>,
    /// The size above which the channels without subscribers are dropped.
    prune_above: usize,
}

impl<K: Ord> Signals<K> {
    /// Returns a receiver for the later notifications of `key`.
    pub fn subscribe(&self, key: K) -> watch::Receiver<()> {
        let mut channels = self.0.locked();
        let receiver = channels.by_key.entry(key).or_default().subscribe();
        if channels.by_key.len() > channels.prune_above {
            channels.by_key.retain(|_, sender| !sender.is_closed());
            channels.prune_above = 2 * channels.by_key.len();
        }
        receiver
    }

    /// Wakes the subscribers of `key`.
    pub fn notify(&self, key: &K) {
        if let Some(sender) = self.0.locked().by_key.get(key) {
            sender.send_replace(());
        }
    }

    /// Wakes all subscribers.
    pub fn notify_all(&self) {
        self.0.locked().by_key.values().for_each(|sender| sender.send_replace(()));
    }
}

impl<K> Default for Signals<K> {
    fn default() -> Self {
        Self(Mutex::new(Channels { by_key: BTreeMap::new(), prune_above: 0 }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_subscribers_of_a_key_wake_and_unused_keys_are_dropped() {
        let signals = Signals::default();
        let receivers = [0, 1].map(|key| signals.subscribe(key));
        (2..1_000).for_each(|key| drop(signals.subscribe(key)));
        assert!(signals.0.locked().by_key.len() <= 6);
        signals.notify(&1);
        assert_eq!(receivers.map(|receiver| receiver.has_changed().unwrap()), [false, true]);
    }
}
