//! Selects one page of a long listing without sorting the whole listing.

use std::ops::Range;

/// A part of a sorted listing.
pub(super) struct SortedPage<T> {
    pub(super) items: Vec<T>,
    /// The length of the whole listing.
    pub(super) total: u64,
}

/// Returns the items that would be at `positions` if all were sorted by their keys. Items with
/// equal keys come in any order. Memory grows with the end of the page, not with the number of
/// items.
pub(super) fn sorted_page<K: Ord, T>(
    keyed_items: impl Iterator<Item = (K, T)>,
    positions: Range<usize>,
) -> SortedPage<T> {
    // Trimming only at twice the needed length keeps the total time linear.
    let kept_max = positions.end.saturating_mul(2);
    let mut kept = Vec::new();
    let mut total = 0;
    for keyed_item in keyed_items {
        total += 1;
        kept.push(keyed_item);
        if kept.len() > kept_max {
            move_lowest_to_front(&mut kept, positions.end);
            kept.truncate(positions.end);
        }
    }

    // Drop the items after the page, then those before it.
    move_lowest_to_front(&mut kept, positions.end);
    kept.truncate(positions.end);
    move_lowest_to_front(&mut kept, positions.start);
    kept.drain(..positions.start.min(kept.len()));

    kept.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    SortedPage { items: kept.into_iter().map(|(_, item)| item).collect(), total }
}

/// Moves the `count` items with the lowest keys to the front, in any order.
fn move_lowest_to_front<K: Ord, T>(keyed_items: &mut [(K, T)], count: usize) {
    if count < keyed_items.len() {
        keyed_items.select_nth_unstable_by(count, |(one, _), (other, _)| one.cmp(other));
    }
}

#[cfg(test)]
mod tests {
    use super::sorted_page;

    #[test]
    fn page_is_a_slice_of_the_sorted_items() {
        for end in [0, 1, 7, 100, usize::MAX] {
            // 37 and 100 have no common divisor, so each number below 100 appears once.
            let shuffled = (0..100).map(|number| number * 37 % 100);

            let page = sorted_page(shuffled.map(|number| (number, number)), 3..end);

            assert_eq!(page.items, Vec::from_iter(3..end.min(100)));
            assert_eq!(page.total, 100);
        }
    }
}
