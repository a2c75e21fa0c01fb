//! Hashing and checking passwords.
//!
//! bcrypt takes about 60 ms on purpose, longer than a heartbeat. So it runs on a thread of its own,
//! a limited number of passwords may wait, and a correct password is cached until it is changed.
//! After a few wrong ones in a row, a client has to wait before the next attempt for the same user;
//! others can still log in.
//!
//! A check runs to its end and is recorded even if its caller stops waiting: otherwise a client whose
//! timeout is shorter than one check would never get in. Simultaneous checks of the same credentials
//! share one computation.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use bcrypt::Version;
use bytes::Bytes;
use hmac::{Hmac, Mac as _};
use mainstay_kv::{
    Origin,
    auth::{Secret, User},
};
use mainstay_world::{Instant, Worker, secret_bytes, spawn};
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use crate::{authorization::Denied, error::DoorError};

/// The cost of new hashes, as in etcd.
const COST: u32 = 10;

/// The longest password: bcrypt ignores what follows.
const PASSWORD_LEN_MAX: usize = 72;

/// Passwords that may wait to be hashed.
const WAITING_MAX: usize = 64;

/// The most correct passwords, and the most failing clients, that are remembered.
const REMEMBERED_MAX: usize = 10_000;

/// The number of consecutive wrong passwords that cause no delay.
const FREE_FAILURES: u32 = 5;

/// The first delay, which doubles with each further wrong password, and its maximum.
const DELAY: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(60);

/// A hash that no password has. Checking it for unknown users takes as long as for known ones, so
/// the time does not tell which users exist.
const NOBODYS_HASH: &str = "$2a$10$abcdefghijklmnopqrstuunobody.has.this.password.at.al.";

/// Checks passwords for one node.
pub(crate) struct Passwords {
    worker: Worker,
    /// The key for the digests of remembered passwords.
    key: OnceLock<[u8; 32]>,
    results: Arc<Results>,
}

/// What the checks have found, shared with the tasks that finish them.
#[derive(Default)]
struct Results {
    right: Mutex<BTreeSet<Digest>>,
    failures: Mutex<BTreeMap<Attempt, Failures>>,
    /// The checks under way; at most [`WAITING_MAX`].
    running: Mutex<BTreeMap<Digest, Check>>,
}

/// A client and the user that it names.
type Attempt = (IpAddr, String);

/// Tells whether a password is right; it closes without telling if the thread was busy.
type Check = watch::Receiver<Option<bool>>;
type Tell = watch::Sender<Option<bool>>;

type Digest = [u8; 32];

/// The length of bcrypt's salts.
const SALT_LEN: usize = 16;

pub(crate) type Salt = [u8; SALT_LEN];

/// The salt for a new password. It depends on the number or key of the request, if there is one:
/// otherwise a repeated request would have another hash, and would not be recognised.
pub(crate) fn salt(origin: &Origin, user: &str) -> Salt {
    let mut salt = Salt::default();
    let mut digest = Sha256::new();
    match origin {
        Origin::Unnumbered => {
            secret_bytes(&mut salt);
            return salt;
        }
        Origin::Session { session, number, .. } => {
            digest.update(session.to_le_bytes());
            digest.update(number.to_le_bytes());
        }
        Origin::Key(key) => digest.update(key),
    }
    digest.update(user);
    salt.copy_from_slice(&digest.finalize()[..SALT_LEN]);
    salt
}

/// Wrong passwords of one client for one user.
#[derive(Debug, Clone, Copy)]
struct Failures {
    count: u32,
    /// The earliest time of the next attempt.
    next: Instant,
}

impl Passwords {
    pub(crate) fn new() -> Self {
        Self {
            worker: Worker::new("passwords", WAITING_MAX),
            key: OnceLock::new(),
            results: Arc::default(),
        }
    }

    /// The bcrypt hash of a new password.
    pub(crate) async fn hash(&self, password: Secret, salt: Salt) -> Result<Secret, DoorError> {
        if password.expose().len() > PASSWORD_LEN_MAX {
            return Err(DoorError::PasswordTooLong { limit: PASSWORD_LEN_MAX });
        }
        let hash = move || {
            let parts = bcrypt::hash_with_salt(password.expose(), COST, salt);
            parts.expect("the cost is allowed").format_for_version(Version::TwoA)
        };
        let hash = self.worker.run(hash).await.map_err(|_busy| Denied::Busy)?;
        Ok(Secret::new(Bytes::from(hash)))
    }

    /// Whether this password was checked before and was right.
    pub(crate) fn is_known(&self, name: &str, user: &User, password: &Secret) -> bool {
        let digest = self.digest(name, Some(user), password);
        lock(&self.results.right).contains(&digest)
    }

    /// Checks the password that a client gives for a user; `None` for a user that does not exist.
    pub(crate) async fn check(
        &self,
        client: IpAddr,
        name: &str,
        user: Option<&User>,
        password: &Secret,
    ) -> Result<(), Denied> {
        if user.is_some_and(|user| self.is_known(name, user, password)) {
            return Ok(());
        }
        let attempt = (client, name.to_owned());
        self.results.may_try(&attempt)?;
        let digest = self.digest(name, user, password);
        let (mut check, tell) = self.results.join(digest)?;
        let is_first = tell.is_some();
        if let Some(tell) = tell {
            let verified = self.worker.run(verification(user, password));
            let (results, attempt) = (Arc::clone(&self.results), attempt.clone());
            spawn(async move {
                if let Ok(is_right) = verified.await {
                    // A wrong one counts without its caller, or giving up would make guesses free.
                    results.note(attempt, digest, is_right);
                    tell.send_replace(Some(is_right));
                }
            });
        }
        let told = check.wait_for(Option::is_some).await.map(|told| *told == Some(true));
        let is_right = told.map_err(|_closed| Denied::Busy)?;
        if !is_first {
            self.results.note(attempt, digest, is_right);
        }
        if is_right { Ok(()) } else { Err(Denied::WrongPassword) }
    }

    /// Identifies a user's credentials together with a password, without revealing it.
    fn digest(&self, name: &str, user: Option<&User>, password: &Secret) -> Digest {
        let key = self.key.get_or_init(|| {
            let mut key = [0; 32];
            secret_bytes(&mut key);
            key
        });
        let mut digest =
            Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
        digest.update(&(name.len() as u64).to_le_bytes());
        digest.update(name.as_bytes());
        digest.update(&user.map_or(0, User::login_revision).to_le_bytes());
        digest.update(password.expose());
        digest.finalize().into_bytes().into()
    }
}

/// The computation that tells whether `password` is that of `user`.
fn verification(user: Option<&User>, password: &Secret) -> impl FnOnce() -> bool + use<> {
    let (hash, given) = (user.and_then(User::password).cloned(), password.clone());
    move || {
        let text = hash.as_ref().map_or(Ok(NOBODYS_HASH), |hash| str::from_utf8(hash.expose()));
        bcrypt::verify(given.expose(), text.unwrap_or_default()).unwrap_or(false) && hash.is_some()
    }
}

impl Results {
    /// The running check of these credentials, or a new one with the sender of its result.
    fn join(&self, digest: Digest) -> Result<(Check, Option<Tell>), Denied> {
        let mut running = lock(&self.running);
        running.retain(|_digest, check| check.has_changed().is_ok());
        if let Some(check) = running.get(&digest) {
            return Ok((check.clone(), None));
        }
        if running.len() >= WAITING_MAX {
            return Err(Denied::Busy);
        }
        let (tell, check) = watch::channel(None);
        running.insert(digest, check.clone());
        Ok((check, Some(tell)))
    }

    fn note(&self, attempt: Attempt, digest: Digest, is_right: bool) {
        if !is_right {
            return self.note_failure(attempt);
        }
        lock(&self.failures).remove(&attempt);
        let mut right = lock(&self.right);
        if right.len() >= REMEMBERED_MAX {
            right.clear();
        }
        right.insert(digest);
    }

    /// Refuses an attempt that comes too soon after others that failed.
    fn may_try(&self, attempt: &Attempt) -> Result<(), Denied> {
        let next = lock(&self.failures).get(attempt).map(|failures| failures.next);
        let now = Instant::now();
        match next.filter(|next| *next > now) {
            Some(next) => Err(Denied::TooManyFailures { retry_after: next.since(now) }),
            None => Ok(()),
        }
    }

    fn note_failure(&self, attempt: Attempt) {
        let now = Instant::now();
        let mut failures = lock(&self.failures);
        if failures.len() >= REMEMBERED_MAX {
            failures.retain(|_attempt, failures| failures.next > now);
        }
        let count = failures.get(&attempt).map_or(0, |before| before.count) + 1;
        let doublings = count.saturating_sub(FREE_FAILURES);
        let delay = match doublings {
            0 => Duration::ZERO,
            _ => DELAY.saturating_mul(1 << (doublings - 1).min(16)).min(DELAY_MAX),
        };
        failures.insert(attempt, Failures { count, next: now + delay });
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
