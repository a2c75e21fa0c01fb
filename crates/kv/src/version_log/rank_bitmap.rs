//! A bitmap with rank: a set of small numbers that counts in constant time how many of them are
//! below a given one. Each word of bits is stored with the number of bits set before it (Jacobson
//! 1989).
//!
//! A compacted chunk of the version log maps ordinals to slots with it. Finding a slot takes two
//! adjacent memory reads instead of a binary search. Numbers can only be added, in ascending order.

/// The number of words.
const WORDS: usize = 8;

/// A set of numbers below [`RankBitmap::SPAN`].
#[derive(Debug, Default)]
pub(crate) struct RankBitmap {
    bits: [u64; WORDS],
    /// For each word, the number of bits set in the words before it.
    before: [u16; WORDS],
    len: u16,
}

impl RankBitmap {
    /// The exclusive upper bound of the numbers.
    pub(crate) const SPAN: usize = WORDS * 64;

    /// Adds a number greater than all others in the set.
    pub(crate) fn push(&mut self, number: usize) {
        debug_assert!(self.before(Self::SPAN) == self.before(number), "numbers ascend");
        let word = number / 64;
        self.bits[word] |= 1 << (number % 64);
        self.len += 1;
        self.before[word + 1..].fill(self.len);
    }

    /// The rank of a number; `None` if it is not in the set.
    pub(crate) fn rank(&self, number: usize) -> Option<usize> {
        let bits = *self.bits.get(number / 64)?;
        let is_set = bits >> (number % 64) & 1 == 1;
        is_set.then(|| self.before(number))
    }

    /// The number of elements below this one.
    pub(crate) fn before(&self, number: usize) -> usize {
        let Some(bits) = self.bits.get(number / 64) else { return usize::from(self.len) };
        let smaller = bits & ((1 << (number % 64)) - 1);
        usize::from(self.before[number / 64]) + smaller.count_ones() as usize
    }

    /// The element with this rank; [`Self::SPAN`] if there is none.
    pub(crate) fn select(&self, rank: usize) -> usize {
        self.from(0).nth(rank).unwrap_or(Self::SPAN)
    }

    /// The elements at and above this one, in order.
    pub(crate) fn from(&self, number: usize) -> impl Iterator<Item = usize> {
        let first = number / 64;
        (first..WORDS).flat_map(move |word| {
            let above = if word == first { u64::MAX << (number % 64) } else { u64::MAX };
            let mut left = self.bits[word] & above;
            std::iter::from_fn(move || {
                (left != 0).then(|| {
                    let lowest = left.trailing_zeros() as usize;
                    left &= left - 1;
                    word * 64 + lowest
                })
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rank_select_and_iteration_match_a_sorted_list() {
        let patterns: [fn(usize) -> bool; 6] = [
            |_| true,
            |_| false,
            |number| number % 7 == 3,
            |number| number == 63 || number == 64 || number == 511,
            |number| (100..200).contains(&number),
            |number| number.count_ones() == 4,
        ];
        for is_in in patterns {
            let list: Vec<usize> = (0..RankBitmap::SPAN).filter(|number| is_in(*number)).collect();
            let mut ranks = RankBitmap::default();
            list.iter().for_each(|number| ranks.push(*number));
            for number in 0..RankBitmap::SPAN + 3 {
                assert_eq!(ranks.rank(number), list.binary_search(&number).ok(), "{number}");
                let before = list.partition_point(|other| *other < number);
                assert_eq!(ranks.before(number), before, "{number}");
                let above: Vec<usize> = ranks.from(number).collect();
                assert_eq!(above, list[before..], "{number}");
            }
            for (rank, number) in list.iter().enumerate() {
                assert_eq!(ranks.select(rank), *number);
            }
            assert_eq!(ranks.select(list.len()), RankBitmap::SPAN);
        }
    }
}
