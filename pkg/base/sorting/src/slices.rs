//! One stable sort, which knows its items only by their indices.

use std::cmp::Ordering;

/// Up to this length, items are sorted by insertion, which does not allocate.
const SHORT: usize = 16;

/// Stable sorts of a slice.
pub trait Sort<T> {
    fn sort_stable_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Computes the key of each item only once.
    fn sort_stable_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);

    fn sort_stable(&mut self)
    where
        T: Ord,
    {
        self.sort_stable_by(T::cmp);
    }

    fn sort_stable_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.sort_stable_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> Sort<T> for [T] {
    fn sort_stable_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering) {
        sort(self.len(), &mut Compared { items: self, compare });
    }

    fn sort_stable_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        if self.len() > 1 {
            let keys = self.iter().map(key).collect();
            sort(self.len(), &mut Keyed { items: self, keys });
        }
    }
}

trait Items {
    fn compare(&mut self, a: usize, b: usize) -> Ordering;
    fn swap(&mut self, a: usize, b: usize);
}

struct Compared<'a, T, F> {
    items: &'a mut [T],
    compare: F,
}

impl<T, F: FnMut(&T, &T) -> Ordering> Items for Compared<'_, T, F> {
    fn compare(&mut self, a: usize, b: usize) -> Ordering {
        (self.compare)(&self.items[a], &self.items[b])
    }

    fn swap(&mut self, a: usize, b: usize) {
        self.items.swap(a, b);
    }
}

struct Keyed<'a, T, K> {
    items: &'a mut [T],
    keys: Vec<K>,
}

impl<T, K: Ord> Items for Keyed<'_, T, K> {
    fn compare(&mut self, a: usize, b: usize) -> Ordering {
        self.keys[a].cmp(&self.keys[b])
    }

    fn swap(&mut self, a: usize, b: usize) {
        self.items.swap(a, b);
        self.keys.swap(a, b);
    }
}

fn sort(len: usize, items: &mut dyn Items) {
    if len <= SHORT {
        return sort_by_insertion(len, items);
    }

    let mut order: Vec<usize> = (0..len).collect();
    #[expect(clippy::disallowed_methods, reason = "this is the one sort")]
    order.sort_by(|a, b| items.compare(*a, *b));

    // `order[place]` is the index of the item that belongs at `place`. Each cycle of these moves is followed once.
    for start in 0..len {
        let mut place = start;
        loop {
            let source = std::mem::replace(&mut order[place], place);
            if source == start {
                break;
            }
            items.swap(place, source);
            place = source;
        }
    }
}

fn sort_by_insertion(len: usize, items: &mut dyn Items) {
    for next in 1..len {
        let mut place = next;
        while place > 0 && items.compare(place, place - 1).is_lt() {
            items.swap(place, place - 1);
            place -= 1;
        }
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the standard library's sort is the judge")]
mod tests {
    use super::*;

    #[test]
    fn the_order_is_that_of_the_standard_library() {
        for len in 0..100 {
            for (step, keys) in [(1, 1000), (7, 5), (37, 101), (100, 101)] {
                let items: Vec<(usize, usize)> = (0..len).map(|index| (index * step % keys, index)).collect();
                let [mut expected, mut plain, mut cached] = [items.clone(), items.clone(), items];

                expected.sort_by_key(|item| item.0);
                plain.sort_stable_by_key(|item| item.0);
                cached.sort_stable_by_cached_key(|item| item.0);

                assert_eq!(plain, expected, "{len} items, step {step}");
                assert_eq!(cached, expected, "{len} items, step {step}");
            }
        }
    }
}
