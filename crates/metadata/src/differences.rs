//! Compares two versions of a persistent map.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// The values that were added, changed or removed.
pub(crate) fn differing<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a V> {
    before.diff(after).map(|item| match item {
        DiffItem::Add(_, value)
        | DiffItem::Remove(_, value)
        | DiffItem::Update { new: (_, value), .. } => value,
    })
}
