//! Authenticates and authorizes requests against the users and roles of this node's store.
//!
//! While authentication is disabled, that is one atomic load. Otherwise verified tokens and the
//! merged permissions of users are remembered until the auth revision changes, so a check is two
//! look-ups.
//!
//! This node may not have applied a change of permissions yet. So a request that seems to be denied
//! is checked again after the node has caught up with the leader. A write is proposed with the auth
//! revision of its check, which `apply` verifies; a linearizable read is checked after its read
//! index. Administration often bypasses the log, so the node catches up before that check, too.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use mainstay_consensus::{Log, Replica};
use mainstay_kv::{
    Auth, Command, Proposal, SiteCommand, Store,
    auth::{ROOT, SEVERAL_USERS},
};
use mainstay_world::{
    Buggify, Instant, NodeEvent, WorkerThread, planted, timeout, wall_clock_ms, whole_ms,
};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::{
    accounts::key_of_user,
    auth::{
        passwords::{PasswordAttempt, PasswordChecker},
        rules::{Access, LeaseKeys, UserRights},
        tokens::{TokenClaims, TokenId, TokenKeys, TokenPolicy, TokenRenewals},
    },
    context::{Identity, RequestContext},
    error::{Denied, ServiceError},
};

/// The auth revision of a proposal without a user: any value but 0, which marks the cluster's own
/// proposals.
const WITHOUT_USER: u64 = 1;

/// The most verified tokens that are cached.
const TOKENS_MAX: usize = 10_000;

/// Logins that may wait for the signature of their JWT.
const SIGNATURES_MAX: usize = 1_024;

/// How long a node that has not heard from the leader keeps serving requests that need no leader.
const CUT_OFF_AFTER: Duration = Duration::from_secs(60);

/// How often the node checks whether it is cut off.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How long administration waits for this node to catch up, in addition to the time of a commit.
const ADMINISTRATION_WAIT: Duration = Duration::from_secs(1);

/// The permissions as this node knows them.
pub(crate) struct Authorizer {
    log: Log,
    replica: Replica,
    buggify: Buggify,
    cache: RwLock<Arc<AuthCache>>,
    pub(crate) passwords: PasswordChecker,
    pub(crate) policy: OnceLock<TokenPolicy>,
    /// Unlike [`AuthCache`], they outlast changes of permissions.
    renewals: Mutex<TokenRenewals>,
    /// Whether clients without a user may call etcd's `MemberList`.
    pub(crate) is_member_list_public: AtomicBool,
    /// Whether this node serves only the certificate of `root` while authentication is disabled.
    pub(crate) requires_users: AtomicBool,
    /// Signs JWTs: with RSA that takes milliseconds.
    signer: WorkerThread,
    /// Whether this node has been unable to confirm its permissions for too long.
    is_cut_off: AtomicBool,
}

/// The cache of rights and verified tokens for one auth revision.
#[derive(Default)]
struct AuthCache {
    /// The [`Replica::auth_generation`] that it is for.
    generation: u64,
    auth: Arc<Auth>,
    users: RwLock<BTreeMap<String, Arc<UserRights>>>,
    tokens: RwLock<BTreeMap<TokenId, VerifiedToken>>,
}

#[derive(Clone)]
struct VerifiedToken {
    token: Bytes,
    /// When the token expires or is due for renewal.
    until_ms: u64,
    rights: Arc<UserRights>,
}

/// Who makes a request.
#[derive(Debug, Clone)]
pub(crate) enum Caller {
    /// Anybody, while authentication is disabled.
    Anybody,
    /// A verified user.
    User(Arc<UserRights>),
}

impl Caller {
    /// The auth revision of the check.
    pub(crate) fn auth_revision(&self) -> u64 {
        match self {
            Self::Anybody => WITHOUT_USER,
            Self::User(rights) => rights.auth_revision,
        }
    }

    /// The name of the user; empty for anybody.
    pub(crate) fn user(&self) -> &str {
        match self {
            Self::Anybody => "",
            Self::User(rights) => &rights.user,
        }
    }

    /// Whether one of its roles has a limit.
    pub(crate) fn is_limited(&self) -> bool {
        matches!(self, Self::User(rights) if !rights.limits.is_empty())
    }

    /// A user without permissions.
    #[cfg(test)]
    pub(crate) fn for_tests(user: &str, auth_revision: u64) -> Self {
        Self::User(Arc::new(UserRights {
            user: user.to_owned(),
            stored: mainstay_kv::auth::User::default(),
            grants: mainstay_kv::Grants::default(),
            auth_revision,
            account_key: key_of_user(user),
            limits: Vec::new(),
        }))
    }
}

impl Authorizer {
    pub(crate) fn new(log: Log, replica: Replica, buggify: Buggify) -> Self {
        Self {
            log,
            replica,
            buggify,
            cache: RwLock::default(),
            passwords: PasswordChecker::new(),
            policy: OnceLock::new(),
            renewals: Mutex::default(),
            is_member_list_public: AtomicBool::new(false),
            requires_users: AtomicBool::new(false),
            signer: WorkerThread::new("tokens", SIGNATURES_MAX),
            is_cut_off: AtomicBool::new(false),
        }
    }

    /// Principal and auth revision for a proposal of `caller`. The revision is never 0: `apply`
    /// would take the proposal for one of the cluster, and not verify it.
    pub(crate) fn signature(&self, caller: &Caller) -> (String, u64) {
        let (principal, auth_revision) = (caller.user().to_owned(), caller.auth_revision());
        assert_ne!(auth_revision, 0, "a client's write carries the auth revision of its check");
        planted!(self.buggify, SkipAuthRevision, return (principal, 0));
        planted!(self.buggify, AnyRevocationCounts, {
            if !principal.is_empty() {
                return (SEVERAL_USERS.to_owned(), auth_revision);
            }
        });
        (principal, auth_revision)
    }

    /// Tells the simulator that the store has refused a write of `user` for its auth revision.
    pub(crate) fn note_outdated(&self, user: &str, format: u64) {
        self.buggify.note(|| NodeEvent::CheckOutdated { user: user.to_owned(), format });
    }

    /// Checks a request against the permissions that this node knows.
    pub(crate) fn authorize_now(
        &self,
        context: &RequestContext,
        access: Access<'_>,
    ) -> Result<Caller, Denied> {
        if self.replica.auth_revision_if_enabled() == 0 {
            return self.without_users(context);
        }
        self.check_user(context, access)
    }

    /// Checks a request while authentication is disabled, or this node has no data that says otherwise.
    fn without_users(&self, context: &RequestContext) -> Result<Caller, Denied> {
        match &context.identity {
            _ if !self.requires_users.load(Ordering::Relaxed) => Ok(Caller::Anybody),
            Identity::Certificate(user) if &**user == ROOT => Ok(Caller::Anybody),
            Identity::Anonymous => Err(Denied::NoUser),
            _ => Err(Denied::UsersUnknown),
        }
    }

    /// As [`Self::authorize_now`]; a denied request is checked again once this node has caught up.
    /// For administration, the node also tries to catch up before the first check.
    pub(crate) async fn authorize(
        &self,
        context: &RequestContext,
        access: Access<'_>,
    ) -> Result<Caller, Denied> {
        if matches!(access, Access::Administer) {
            Box::pin(self.try_to_catch_up(context)).await;
        }
        match self.authorize_now(context, access) {
            Ok(caller) => Ok(caller),
            // Boxed: rare, and it keeps the futures of requests small.
            Err(_denied) => Box::pin(self.authorize_after_catch_up(context, access)).await,
        }
    }

    /// Waits until this node knows all permissions that were changed before the call.
    pub(crate) async fn catch_up(&self, context: &RequestContext) -> Result<(), ServiceError> {
        self.log.read_index(context.deadline).await.map_err(ServiceError::from)
    }

    /// As [`Self::catch_up`], but gives up soon, because operators must be able to administer a node
    /// that has no quorum or cannot apply the log.
    async fn try_to_catch_up(&self, context: &RequestContext) {
        let now = Instant::now();
        let wait = context.wait_max(now).min(ADMINISTRATION_WAIT + self.log.commit_time());
        let _caught_up = self.log.read_index(now + wait).await;
    }

    async fn authorize_after_catch_up(
        &self,
        context: &RequestContext,
        access: Access<'_>,
    ) -> Result<Caller, Denied> {
        // Without a quorum the password is checked against this node's copy, as a cached one is:
        // that is when operators need the status most.
        let _caught_up = self.catch_up(context).await;
        if let Identity::Password { user, password } = &context.identity
            && self.replica.auth_revision_if_enabled() != 0
        {
            let (auth, connection) = (self.auth(), context.client);
            let attempt =
                PasswordAttempt { connection, name: user, user: auth.user(user), password };
            self.passwords.check(attempt, context.wait_max(Instant::now())).await?;
        }
        self.authorize_now(context, access)
    }

    /// Refuses a request that is served without the leader if this node has been cut off for too
    /// long.
    pub(crate) fn check_freshness(&self) -> Result<(), Denied> {
        if self.is_cut_off.load(Ordering::Relaxed) { Err(Denied::CutOff) } else { Ok(()) }
    }

    /// Logs a user in; returns its token.
    pub(crate) async fn log_in(
        &self,
        context: &RequestContext,
        name: &str,
        password: &mainstay_kv::auth::Secret,
    ) -> Result<Bytes, ServiceError> {
        self.catch_up(context).await?;
        let auth = self.auth();
        if !auth.is_enabled() {
            // etcd's clients would go on without a token.
            if self.requires_users.load(Ordering::Relaxed) {
                return Err(Denied::UsersUnknown.into());
            }
            return Err(ServiceError::AuthDisabled);
        }
        let user = auth.user(name);
        let attempt = PasswordAttempt { connection: context.client, name, user, password };
        self.passwords.check(attempt, context.wait_max(Instant::now())).await?;
        let login_revision = user.ok_or(Denied::WrongPassword)?.login_revision();
        let TokenPolicy { ttl, jwt } = self.policy().clone();
        let claims = TokenClaims { user: name.to_owned(), login_revision, ends_ms: end_after(ttl) };
        let keys = TokenKeys { auth, signer: self.log.secret().token_signer() };
        self.register(&keys, context).await;
        let Some(key) = jwt else { return Ok(claims.renewable(true).sign(&keys)) };
        let signed = self.signer.run(move || claims.sign_jwt(&keys, &*key)).await;
        Ok(signed.ok().flatten().ok_or(Denied::Busy)?)
    }

    /// Replicates the public key of this node, unless the state has it. Members with the cluster's secret
    /// know it anyway, so a failure does not end the login.
    async fn register(&self, keys: &TokenKeys, context: &RequestContext) {
        let own = keys.signer.verifier();
        let is_missing = keys.auth.token_verifiers().is_some_and(|known| !known.contains(&own));
        if is_missing && self.replica.is_site_open() {
            let command = Command::Site(Box::new(SiteCommand::AddTokenVerifier(own)));
            let deadline =
                context.deadline.min(Instant::now() + ADMINISTRATION_WAIT + self.log.commit_time());
            let _registered =
                Box::pin(self.log.propose(&Proposal::by_system(command), deadline)).await;
        }
    }

    /// A simple token with a fixed expiry for a verified user; `None` while authentication is
    /// disabled.
    pub(crate) fn token_of(&self, caller: &Caller, ttl: Duration) -> Option<Bytes> {
        let Caller::User(rights) = caller else { return None };
        let (user, login_revision) = (rights.user.clone(), rights.stored.login_revision());
        Some(
            TokenClaims { user, login_revision, ends_ms: end_after(ttl) }
                .renewable(false)
                .sign(&self.token_keys()),
        )
    }

    fn token_keys(&self) -> TokenKeys {
        TokenKeys { auth: self.auth(), signer: self.log.secret().token_signer() }
    }

    fn policy(&self) -> &TokenPolicy {
        static DEFAULT: TokenPolicy = TokenPolicy::DEFAULT;
        self.policy.get().unwrap_or(&DEFAULT)
    }

    /// Whether a caller that was checked before still has `access`; returns it with its present
    /// rights. Changed credentials invalidate the caller, as they do its tokens.
    pub(crate) fn reauthorize(&self, caller: &Caller, access: Access<'_>) -> Option<Caller> {
        let cache = self.cache();
        if !cache.auth.is_enabled() {
            return Some(Caller::Anybody);
        }
        let Caller::User(before) = caller else { return None };
        let rights = cache.rights(&before.user)?;
        let is_same = rights.stored.login_revision() == before.stored.login_revision();
        (is_same && rights.allow(access, &self.replica)).then_some(Caller::User(rights))
    }

    /// The name of the user, for records; unverified and so possibly empty.
    pub(crate) fn user_name(&self, identity: &Identity) -> String {
        match identity {
            Identity::Anonymous => String::new(),
            Identity::Certificate(user) | Identity::Password { user, .. } => (**user).to_owned(),
            // Verifying a signature takes longer than a write, so the cache is asked first.
            Identity::Token(token) => self.cache().user_of(token).unwrap_or_else(|| {
                let claims = self.policy().verify(&self.token_keys(), token);
                claims.map_or_else(String::new, |claims| claims.user)
            }),
        }
    }

    /// The principal under which the store remembers the writes of a client; as unverified as
    /// [`Self::user_name`].
    pub(crate) fn principal(&self, identity: &Identity) -> String {
        if self.replica.auth_revision_if_enabled() == 0 {
            return String::new();
        }
        self.user_name(identity)
    }

    fn check_user(&self, context: &RequestContext, access: Access<'_>) -> Result<Caller, Denied> {
        let cache = self.cache();
        if !cache.auth.is_enabled() {
            return self.without_users(context);
        }
        let rights = match &context.identity {
            Identity::Anonymous => return Err(Denied::NoUser),
            Identity::Token(token) => {
                cache.of_token(&self.log, self.policy(), &self.renewals, token)?
            }
            Identity::Certificate(user) => {
                cache.rights(user).ok_or_else(|| Denied::NotPermitted {
                    user: (**user).to_owned(),
                    missing: "an account, although the certificate has that name".to_owned(),
                })?
            }
            Identity::Password { user, password } => cache
                .rights(user)
                .filter(|rights| {
                    let (connection, stored) = (context.client, Some(&rights.stored));
                    self.passwords.is_known(PasswordAttempt {
                        connection,
                        name: user,
                        user: stored,
                        password,
                    })
                })
                .ok_or(Denied::WrongPassword)?,
        };
        match rights.check(access, &self.replica) {
            Ok(()) => Ok(Caller::User(rights)),
            Err(missing) => Err(Denied::NotPermitted {
                user: rights.user.clone(),
                missing: missing.to_string(),
            }),
        }
    }

    /// The users and roles as applied by this node.
    pub(crate) fn auth(&self) -> Arc<Auth> {
        self.replica.read(|store| Arc::clone(store.auth()))
    }

    /// The cache for the present users, roles and keys of tokens.
    fn cache(&self) -> Arc<AuthCache> {
        let generation = self.replica.auth_generation();
        let cache = Arc::clone(&self.cache.read());
        let mut is_current = cache.generation == generation;
        planted!(self.buggify, StalePermissions, is_current = true);
        if cache.auth.is_enabled() && is_current {
            return cache;
        }
        let next = Arc::new(AuthCache { generation, auth: self.auth(), ..AuthCache::default() });
        *self.cache.write() = Arc::clone(&next);
        next
    }
}

/// The wall clock `ttl` from now.
fn end_after(ttl: Duration) -> u64 {
    wall_clock_ms().saturating_add(whole_ms(ttl))
}

/// Marks the node as cut off when its permissions may have been outdated for too long. Ends with
/// the service or with consensus.
pub(crate) async fn detect_cut_off(
    authorizer: Weak<Authorizer>,
    mut changes: watch::Receiver<u64>,
) {
    let mut fresh_at = Instant::now();
    while let Some(cache) = authorizer.upgrade() {
        let is_enabled = *changes.borrow_and_update() != 0;
        let is_fresh = cache.log.staleness().is_some_and(|age| age < CUT_OFF_AFTER);
        if is_fresh || !is_enabled {
            fresh_at = Instant::now();
        }
        cache.is_cut_off.store(fresh_at.elapsed() >= CUT_OFF_AFTER, Ordering::Relaxed);
        drop(cache);
        let changed = if is_enabled {
            timeout(CHECK_INTERVAL, changes.changed()).await.unwrap_or(Ok(()))
        } else {
            changes.changed().await
        };
        if changed.is_err() {
            return;
        }
    }
}

impl AuthCache {
    /// The rights of a user; `None` if it does not exist.
    fn rights(&self, user: &str) -> Option<Arc<UserRights>> {
        let users = self.users.read();
        if let Some(rights) = users.get(user) {
            return Some(Arc::clone(rights));
        }
        drop(users);
        let rights = Arc::new(UserRights {
            user: user.to_owned(),
            stored: self.auth.user(user)?.clone(),
            grants: self.auth.grants(user)?,
            auth_revision: self.auth.revision(),
            account_key: key_of_user(user),
            limits: self
                .auth
                .limits_of(user)
                .map(|(role, limits)| (role.to_owned(), limits.clone()))
                .collect(),
        });
        let mut users = self.users.write();
        users.insert(user.to_owned(), Arc::clone(&rights));
        Some(rights)
    }

    /// The user of a token that was verified before, even if it has expired since.
    fn user_of(&self, token: &Bytes) -> Option<String> {
        let tokens = self.tokens.read();
        let verified = tokens.get::<TokenId>(token.last_chunk()?)?;
        (verified.token == *token).then(|| verified.rights.user.clone())
    }

    fn of_token(
        &self,
        log: &Log,
        policy: &TokenPolicy,
        renewals: &Mutex<TokenRenewals>,
        token: &Bytes,
    ) -> Result<Arc<UserRights>, Denied> {
        let id: TokenId = *token.last_chunk().ok_or(Denied::InvalidToken)?;
        let now_ms = wall_clock_ms();
        let tokens = self.tokens.read();
        let is_current = |cache: &&VerifiedToken| cache.token == *token && now_ms < cache.until_ms;
        if let Some(verified) = tokens.get(&id).filter(is_current) {
            return Ok(Arc::clone(&verified.rights));
        }
        drop(tokens);
        let keys = TokenKeys { auth: Arc::clone(&self.auth), signer: log.secret().token_signer() };
        let claims = policy.verify(&keys, token).ok_or(Denied::InvalidToken)?;
        let rights = self
            .rights(&claims.user)
            .filter(|rights| rights.stored.login_revision() == claims.login_revision)
            .ok_or(Denied::InvalidToken)?;
        let until_ms = if claims.is_renewable() {
            let mut renewals = renewals.lock();
            renewals.renew(id, claims.ends_ms, whole_ms(policy.ttl), now_ms)
        } else {
            (now_ms < claims.ends_ms).then_some(claims.ends_ms)
        };
        let until_ms = until_ms.ok_or(Denied::InvalidToken)?;
        let mut tokens = self.tokens.write();
        if tokens.len() >= TOKENS_MAX {
            tokens.clear();
        }
        // A copy, because the header shares the read buffer of the connection.
        let token = Bytes::copy_from_slice(token);
        tokens.insert(id, VerifiedToken { token, until_ms, rights: Arc::clone(&rights) });
        Ok(rights)
    }
}

impl LeaseKeys for Replica {
    fn with_store(&self, holds: impl FnOnce(&Store) -> bool) -> bool {
        self.read(holds)
    }
}
