//! Builds B-trees with less generated code than `collect` does.
//!
//! The standard library sorts the items first, and the compiler generates that sort and a bulk loader
//! again for every call. Inserting the items reuses code that the crate has anyway, which shortens a
//! build by several percent. A later item replaces an earlier one with the same key, as with `collect`.

use std::collections::{BTreeMap, BTreeSet};

/// A B-tree of `Item`s.
pub trait Tree<Item>: Default {
    /// Inserts one item.
    fn add(&mut self, item: Item);

    /// Like `from_iter`.
    fn from_items(items: impl IntoIterator<Item = Item>) -> Self {
        let mut tree = Self::default();
        for item in items {
            tree.add(item);
        }
        tree
    }
}

impl<K: Ord, V> Tree<(K, V)> for BTreeMap<K, V> {
    fn add(&mut self, (key, value): (K, V)) {
        self.insert(key, value);
    }
}

impl<T: Ord> Tree<T> for BTreeSet<T> {
    fn add(&mut self, item: T) {
        self.insert(item);
    }
}

/// Collects an iterator into a B-tree.
pub trait CollectTree: Iterator + Sized {
    /// Like `collect`.
    fn collect_tree<T: Tree<Self::Item>>(self) -> T {
        T::from_items(self)
    }
}

impl<I: Iterator> CollectTree for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_of_a_key_wins() {
        let pairs = [(2, 'a'), (1, 'b'), (2, 'c')];
        assert_eq!(BTreeMap::from_items(pairs), BTreeMap::from(pairs));
    }
}
