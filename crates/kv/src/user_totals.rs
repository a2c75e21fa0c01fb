//! How much of a table each user holds. It follows from the rows, and is no part of the hash.

use std::collections::BTreeMap;

/// An amount for each user that holds any.
#[derive(Debug, Default)]
pub(crate) struct UserTotals(BTreeMap<Box<str>, u64>);

impl UserTotals {
    pub(crate) fn of(&self, user: &str) -> u64 {
        self.0.get(user).copied().unwrap_or(0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(user, total)| (&**user, *total))
    }

    /// Adds to the amount of `user`. Nothing is counted for a client without a user.
    pub(crate) fn add(&mut self, user: &str, amount: u64) {
        if user.is_empty() {
            return;
        }
        match self.0.get_mut(user) {
            Some(total) => *total += amount,
            None => drop(self.0.insert(user.into(), amount)),
        }
    }

    pub(crate) fn subtract(&mut self, user: &str, amount: u64) {
        let Some(total) = self.0.get_mut(user) else { return };
        *total = total.saturating_sub(amount);
        if *total == 0 {
            self.0.remove(user);
        }
    }
}
