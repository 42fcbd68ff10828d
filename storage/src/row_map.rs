//! A map by row key with hashed lookups and ordered scans.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use foldhash::fast::RandomState;

/// A map that only grows. Most lookups in the memtable miss, and in a tree each would read dozens of scattered keys.
#[derive(Debug)]
pub(crate) struct RowMap<T> {
    values: Vec<T>,
    /// Both maps hold indexes of `values`.
    hashed: HashMap<Arc<[u8]>, usize, RandomState>,
    ordered: BTreeMap<OrderedKey, usize>,
}

/// A key that sorts as its bytes do. Most comparisons end in `head`, without following the pointer.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct OrderedKey {
    /// The first bytes, padded with zeros. They reach beyond the id of a folder or tenant, which many keys share.
    head: [u64; 3],
    bytes: Arc<[u8]>,
}

impl OrderedKey {
    fn new(key: &[u8]) -> Self {
        let mut head = [[0_u8; 8]; 3];
        head.as_flattened_mut().iter_mut().zip(key).for_each(|(to, from)| *to = *from);
        Self { head: head.map(u64::from_be_bytes), bytes: key.into() }
    }
}

impl<T> Default for RowMap<T> {
    fn default() -> Self {
        Self { values: Vec::new(), hashed: HashMap::default(), ordered: BTreeMap::new() }
    }
}

impl<T: Default> RowMap<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&T> {
        self.hashed.get(key).map(|at| &self.values[*at])
    }

    pub(crate) fn get_or_insert(&mut self, key: &[u8]) -> &mut T {
        let at = self.hashed.get(key).copied().unwrap_or(self.values.len());
        if at == self.values.len() {
            let key = OrderedKey::new(key);
            self.hashed.insert(Arc::clone(&key.bytes), at);
            self.ordered.insert(key, at);
            self.values.push(T::default());
        }
        &mut self.values[at]
    }

    /// Returns the entries between two bounds, in key order.
    pub(crate) fn range(&self, (from, to): (Bound<&[u8]>, Bound<&[u8]>)) -> impl Iterator<Item = (&[u8], &T)> {
        let bounds = (!self.is_empty()).then(|| (from.map(OrderedKey::new), to.map(OrderedKey::new)));
        let entries = bounds.map(|bounds| self.ordered.range::<OrderedKey, _>(bounds)).unwrap_or_default();
        entries.map(move |(key, at)| (&*key.bytes, &self.values[*at]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_as_their_bytes() {
        let mut keys = vec![Vec::new()];
        for length in 0..27 {
            for (fill, last) in [(0_u8, 0_u8), (0, 1), (7, 0), (7, 255)] {
                keys.push([vec![fill; length], vec![last]].concat());
            }
        }
        for one in &keys {
            for other in &keys {
                assert_eq!(OrderedKey::new(one).cmp(&OrderedKey::new(other)), one.cmp(other), "{one:?} {other:?}");
            }
        }
    }
}
