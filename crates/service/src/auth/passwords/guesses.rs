//! Limits how fast a client can try different passwords for a user.
//!
//! A password is counted when it arrives, before anything is known about it: otherwise simultaneous
//! or abandoned attempts would be free. It is counted once, so a program that repeats an outdated
//! password delays nobody. This module computes no hashes and does not know which password is
//! right.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    time::Duration,
};

use mainstay_world::Instant;
use sha2::{Digest as _, Sha256};

/// The number of different wrong passwords that cause no delay.
pub(super) const FREE_GUESSES: u32 = 5;

/// The first delay, which doubles with each further password, and its maximum.
const DELAY: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(60);

/// A client is forgotten after this time without a new password. Waiting for it allows no more
/// guesses than [`DELAY_MAX`] does, apart from the free ones.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(15 * 60);

/// The most clients, and the most passwords of each, that are remembered.
const CLIENTS_MAX: usize = 10_000;
const PASSWORDS_MAX: usize = 8;

/// Identifies credentials without revealing them.
pub(super) type Digest = [u8; 32];

/// An address and the user that it names.
///
/// The order is that of eviction: users that do not exist come first, so invented names cannot
/// displace the count for a real one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LoginSource {
    user_exists: bool,
    /// Of fixed size, however long the name is.
    name: Digest,
    address: IpAddr,
}

impl LoginSource {
    pub(super) fn new(address: IpAddr, name: &str, user_exists: bool) -> Self {
        Self { user_exists, name: Sha256::digest(name).into(), address }
    }
}

/// The recent passwords of all clients that have not proved right.
#[derive(Default)]
pub(super) struct PasswordAttemptLimiter(BTreeMap<LoginSource, PasswordAttemptHistory>);

struct PasswordAttemptHistory {
    count: u32,
    /// When the last new password arrived.
    last: Instant,
    recent: VecDeque<CountedLoginAttempt>,
}

/// A password that was counted.
pub(super) struct CountedLoginAttempt {
    digest: Digest,
    /// How often it was refused; 0 until it is known to be wrong.
    pub(super) refusals: u32,
}

impl PasswordAttemptLimiter {
    /// The password, if the client has tried it recently.
    pub(super) fn find(
        &mut self,
        client: &LoginSource,
        digest: &Digest,
    ) -> Option<&mut CountedLoginAttempt> {
        self.0.get_mut(client)?.recent.iter_mut().find(|guess| guess.digest == *digest)
    }

    /// How long the client has to wait before it may try another password.
    pub(super) fn delay(&self, client: &LoginSource, now: Instant) -> Option<Duration> {
        let record = self.0.get(client)?;
        let doublings = record.count.checked_sub(FREE_GUESSES + 1)?;
        let next = record.last + DELAY.saturating_mul(1 << doublings.min(16)).min(DELAY_MAX);
        (next > now).then(|| next.since(now))
    }

    /// Counts a new password.
    pub(super) fn count(&mut self, client: LoginSource, digest: Digest, now: Instant) {
        if self.0.len() >= CLIENTS_MAX {
            self.0.retain(|_client, record| !record.is_outdated(now));
            // Room for many, so that a flood does not cause this pass each time.
            while self.0.len() > CLIENTS_MAX / 10 * 9 {
                self.0.pop_first();
            }
        }
        let new = || PasswordAttemptHistory { count: 0, last: now, recent: VecDeque::new() };
        let record = self.0.entry(client).or_insert_with(new);
        record.count = if record.is_outdated(now) { 1 } else { record.count.saturating_add(1) };
        record.last = now;
        if record.recent.len() == PASSWORDS_MAX {
            record.recent.pop_front();
        }
        record.recent.push_back(CountedLoginAttempt { digest, refusals: 0 });
    }

    /// Takes back the count of a password that has proved right. The others stay counted: the
    /// address may be shared with somebody who guesses.
    pub(super) fn uncount(&mut self, client: &LoginSource, digest: &Digest) {
        let Some(record) = self.0.get_mut(client) else { return };
        if let Some(at) = record.recent.iter().position(|guess| guess.digest == *digest) {
            record.recent.remove(at);
            record.count = record.count.saturating_sub(1);
        }
        if record.count == 0 {
            self.0.remove(client);
        }
    }
}

impl PasswordAttemptHistory {
    fn is_outdated(&self, now: Instant) -> bool {
        now.since(self.last) >= FORGOTTEN_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[tokio::test]
    async fn the_delay_doubles_up_to_a_minute_and_a_quiet_client_is_forgotten() {
        let (mut guesses, now) = (PasswordAttemptLimiter::default(), Instant::now());
        let client = LoginSource::new(ADDRESS, "ann", true);
        let delays = (0..13).map(|guess| {
            guesses.count(client, [guess; 32], now);
            guesses.delay(&client, now).unwrap_or_default().as_secs()
        });
        assert_eq!(delays.collect::<Vec<_>>(), [0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(guesses.0[&client].recent.len(), PASSWORDS_MAX);
        let later = now + FORGOTTEN_AFTER;
        guesses.count(client, [99; 32], later);
        assert_eq!(guesses.delay(&client, later), None);
    }

    #[tokio::test]
    async fn invented_names_take_bounded_memory_and_do_not_end_the_delay_for_a_user() {
        let (mut guesses, now) = (PasswordAttemptLimiter::default(), Instant::now());
        let client = LoginSource::new(ADDRESS, "ann", true);
        for guess in 0..10 {
            guesses.count(client, [guess; 32], now);
        }
        for number in 0..2 * CLIENTS_MAX {
            guesses.count(LoginSource::new(ADDRESS, &number.to_string(), false), [0; 32], now);
            assert!(guesses.0.len() <= CLIENTS_MAX);
        }
        assert!(guesses.delay(&client, now).is_some());
    }
}
