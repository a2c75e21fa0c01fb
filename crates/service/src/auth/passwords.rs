//! Hashing and checking passwords.
//!
//! bcrypt takes about 60 ms on purpose, longer than a heartbeat. So it runs on a thread of its own,
//! a limited number of passwords may wait, and a correct password is cached until it is changed.
//!
//! After a few different wrong ones, an address has to wait before it may try another one for the
//! same user ([`guesses`]). Meanwhile the right password is refused as well, or the cache would
//! serve any number of guesses. Connections that have already given it are exempt.
//!
//! A check runs to its end and is recorded even if its caller stops waiting: otherwise a client
//! whose timeout is shorter than one check would never get in. Simultaneous checks of the same
//! credentials share one computation.

mod guesses;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bcrypt::Version;
use bytes::Bytes;
use hmac::{Hmac, KeyInit as _, Mac as _};
use mainstay_kv::{
    Origin,
    auth::{Secret, User},
};
use mainstay_world::{Instant, WorkerThread, secret_bytes, sleep, spawn};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use self::guesses::{Digest, FREE_GUESSES, LoginSource, PasswordAttemptLimiter};
use crate::error::{Denied, ServiceError};

/// The cost of new hashes, as in etcd.
const COST: u32 = 10;

/// The longest password: bcrypt ignores what follows.
const PASSWORD_LEN_MAX: usize = 72;

/// Passwords that may wait to be hashed.
const WAITING_MAX: usize = 64;

/// The most correct passwords, and the most connections that gave one, that are remembered.
const REMEMBERED_MAX: usize = 10_000;

/// How long the refusal of a password that was refused often is held back, which slows down a
/// program that retries in a loop.
const REPEAT_PAUSE: Duration = Duration::from_secs(1);

/// A hash that no password has. Checking it for unknown users takes as long as for known ones, so
/// the time does not tell which users exist.
const DUMMY_HASH: &str = "$2a$10$abcdefghijklmnopqrstuunobody.has.this.password.at.al.";

/// Checks passwords for one node.
pub(crate) struct PasswordChecker {
    worker: WorkerThread,
    /// The key for the digests of remembered passwords.
    key: OnceLock<[u8; 32]>,
    cache: Arc<Mutex<CheckCache>>,
}

/// What the checks have found, shared with the tasks that finish them.
#[derive(Default)]
struct CheckCache {
    right: BTreeSet<Digest>,
    /// The right password that a connection gave last. Any other ends its exemption from the delay,
    /// so a later connection from the same port gains one guess at most.
    connections: BTreeMap<SocketAddr, Digest>,
    guesses: PasswordAttemptLimiter,
    /// The checks under way; at most [`WAITING_MAX`].
    running: BTreeMap<Digest, VerdictReceiver>,
}

/// The credentials in one request.
#[derive(Clone, Copy)]
pub(crate) struct PasswordAttempt<'a> {
    pub(crate) connection: SocketAddr,
    pub(crate) name: &'a str,
    /// `None` if there is no such user.
    pub(crate) user: Option<&'a User>,
    pub(crate) password: &'a Secret,
}

impl PasswordAttempt<'_> {
    fn client(&self) -> LoginSource {
        LoginSource::new(self.connection.ip(), self.name, self.user.is_some())
    }
}

/// What is known about a password without computing its hash.
#[derive(PartialEq, Eq)]
enum CachedVerdict {
    Right,
    Wrong { refusals: u32 },
    Nothing,
}

/// Tells whether a password is right; it closes without telling if the thread was busy.
type VerdictReceiver = watch::Receiver<Option<bool>>;
type VerdictSender = watch::Sender<Option<bool>>;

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

impl PasswordChecker {
    pub(crate) fn new() -> Self {
        Self {
            worker: WorkerThread::new("passwords", WAITING_MAX),
            key: OnceLock::new(),
            cache: Arc::default(),
        }
    }

    /// The bcrypt hash of a new password. That of an empty one is empty, and no password matches it.
    pub(crate) async fn hash(&self, password: Secret, salt: Salt) -> Result<Secret, ServiceError> {
        if password.expose().len() > PASSWORD_LEN_MAX {
            return Err(ServiceError::PasswordTooLong { limit: PASSWORD_LEN_MAX });
        }
        if password.is_empty() {
            return Ok(Secret::default());
        }
        let hash = move || {
            let parts = bcrypt::hash_with_salt(password.expose(), COST, salt);
            parts.expect("the cost is allowed").format_for_version(Version::TwoA)
        };
        let hash = self.worker.run(hash).await.map_err(|_busy| Denied::Busy)?;
        Ok(Secret::new(Bytes::from(hash)))
    }

    /// Whether `user` has this password; for an administrator, so it does not count as a guess.
    pub(crate) async fn is_of(&self, user: &User, password: &Secret) -> Result<bool, Denied> {
        if password.expose().len() > PASSWORD_LEN_MAX {
            return Ok(false);
        }
        self.worker.run(verification(Some(user), password)).await.map_err(|_busy| Denied::Busy)
    }

    /// Whether this password was checked before, was right, and may be tried now. If not,
    /// [`Self::check`] decides.
    pub(crate) fn is_known(&self, attempt: PasswordAttempt<'_>) -> bool {
        let digest = self.digest(attempt);
        self.cache.lock().look_up(attempt, digest) == Ok(CachedVerdict::Right)
    }

    /// Checks a password. A refusal is held back for no longer than `wait_max`.
    pub(crate) async fn check(
        &self,
        attempt: PasswordAttempt<'_>,
        wait_max: Duration,
    ) -> Result<(), Denied> {
        let (client, digest) = (attempt.client(), self.digest(attempt));
        let known = self.cache.lock().look_up(attempt, digest)?;
        let is_right = match known {
            CachedVerdict::Right => return Ok(()),
            CachedVerdict::Wrong { refusals } => {
                if refusals > FREE_GUESSES {
                    sleep(REPEAT_PAUSE.min(wait_max)).await;
                }
                false
            }
            CachedVerdict::Nothing => self.compute(attempt, digest).await?,
        };
        let mut cache = self.cache.lock();
        cache.record(&client, digest, is_right);
        if !is_right {
            return Err(Denied::WrongPassword);
        }
        cache.exempt(attempt.connection, digest);
        Ok(())
    }

    /// Starts or joins the computation that tells whether the password is right.
    async fn compute(&self, attempt: PasswordAttempt<'_>, digest: Digest) -> Result<bool, Denied> {
        let (mut check, sender) = self.cache.lock().join(digest)?;
        if let Some(sender) = sender {
            let verified = self.worker.run(verification(attempt.user, attempt.password));
            let (cache, client) = (Arc::clone(&self.cache), attempt.client());
            #[expect(clippy::disallowed_methods, reason = "a task for one password")]
            spawn(async move {
                if let Ok(is_right) = verified.await {
                    cache.lock().record(&client, digest, is_right);
                    sender.send_replace(Some(is_right));
                }
            });
        }
        let verdict = check.wait_for(Option::is_some).await.map(|verdict| *verdict == Some(true));
        verdict.map_err(|_closed| Denied::Busy)
    }

    /// Identifies a user's credentials together with a password, without revealing it.
    fn digest(&self, PasswordAttempt { name, user, password, .. }: PasswordAttempt<'_>) -> Digest {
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

/// The computation that tells whether `password` is that of `user`. An empty one never is, although
/// its hash may have been stored or imported.
fn verification(user: Option<&User>, password: &Secret) -> impl FnOnce() -> bool + use<> {
    // A copy of what bcrypt reads, so that a waiting check does not keep a large request in memory.
    let given: Vec<u8> = password.expose().iter().take(PASSWORD_LEN_MAX).copied().collect();
    let given = Secret::new(given.into());
    let hash =
        user.and_then(User::password).filter(|it| !it.is_empty() && !given.is_empty()).cloned();
    move || {
        let text = hash.as_ref().map_or(Ok(DUMMY_HASH), |hash| str::from_utf8(hash.expose()));
        bcrypt::verify(given.expose(), text.unwrap_or_default()).unwrap_or(false) && hash.is_some()
    }
}

impl CheckCache {
    /// What is known about a password, if the client may try it now. A new one is counted.
    fn look_up(
        &mut self,
        attempt: PasswordAttempt<'_>,
        digest: Digest,
    ) -> Result<CachedVerdict, Denied> {
        if self.connections.get(&attempt.connection) == Some(&digest) {
            return Ok(CachedVerdict::Right);
        }
        self.connections.remove(&attempt.connection);
        let (client, now) = (attempt.client(), Instant::now());
        let refusals = self.guesses.find(&client, &digest).map(|guess| guess.refusals);
        if let (None, Some(retry_after)) = (refusals, self.guesses.delay(&client, now)) {
            return Err(Denied::TooManyFailures { retry_after });
        }
        if self.right.contains(&digest) {
            self.guesses.uncount(&client, &digest);
            self.exempt(attempt.connection, digest);
            return Ok(CachedVerdict::Right);
        }
        match refusals {
            None => self.guesses.count(client, digest, now),
            Some(0) => {}
            Some(refusals) => return Ok(CachedVerdict::Wrong { refusals }),
        }
        Ok(CachedVerdict::Nothing)
    }

    /// The running check of these credentials, or a new one with the sender of its result.
    fn join(&mut self, digest: Digest) -> Result<(VerdictReceiver, Option<VerdictSender>), Denied> {
        self.running.retain(|_digest, check| check.has_changed().is_ok());
        if let Some(check) = self.running.get(&digest) {
            return Ok((check.clone(), None));
        }
        if self.running.len() >= WAITING_MAX {
            return Err(Denied::Busy);
        }
        let (sender, check) = watch::channel(None);
        self.running.insert(digest, check.clone());
        Ok((check, Some(sender)))
    }

    fn record(&mut self, client: &LoginSource, digest: Digest, is_right: bool) {
        if is_right {
            self.guesses.uncount(client, &digest);
            if self.right.len() >= REMEMBERED_MAX {
                self.right.clear();
            }
            self.right.insert(digest);
        } else if let Some(guess) = self.guesses.find(client, &digest) {
            guess.refusals = guess.refusals.saturating_add(1);
        }
    }

    fn exempt(&mut self, connection: SocketAddr, digest: Digest) {
        // Most have been closed; the others are added again with their next request.
        if self.connections.len() >= REMEMBERED_MAX {
            self.connections.clear();
        }
        self.connections.insert(connection, digest);
    }
}
