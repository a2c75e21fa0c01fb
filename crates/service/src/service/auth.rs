//! The operations on users, roles and permissions.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use mainstay_kv::{AUTH_FORMAT, Auth, AuthCommand, Command, Outcome, auth::Secret};
use mainstay_world::{Instant, secret_bytes, sleep};

use crate::{
    auth::{
        passwords::salt,
        rules::{Access, Denied},
        tokens::TokenPolicy,
    },
    context::{Identity, RequestContext},
    error::DoorError,
    response::{Consistency, Written},
    service::Door,
};

/// The length of the key that signs tokens.
const TOKEN_KEY_LEN: usize = 32;

/// How long a change waits for the format that has users, and the polling interval.
const FORMAT_WAIT: Duration = Duration::from_millis(1_500);
const FORMAT_CHECK: Duration = Duration::from_millis(50);

/// How long a token of [`Door::delegate`] is valid; it allows for clocks that differ.
const DELEGATION: Duration = Duration::from_secs(5 * 60);

impl Door {
    /// Sets which tokens this node issues, instead of [`TokenPolicy::DEFAULT`].
    ///
    /// # Panics
    /// If it was set before.
    pub fn issue_tokens(&self, policy: TokenPolicy) {
        self.pipeline()
            .authorizer
            .policy
            .set(policy)
            .expect("the policy is set once, at the start");
    }

    /// Sets whether clients without a user may call etcd's `MemberList`; by default they may not.
    pub fn publish_member_list(&self, is_public: bool) {
        self.pipeline().authorizer.is_member_list_public.store(is_public, Ordering::Relaxed);
    }

    /// Checks that the client may call etcd's `MemberList`.
    ///
    /// # Errors
    /// [`Denied`], which is recorded together with the option that allows the call.
    pub async fn may_list_members(&self, context: &RequestContext) -> Result<(), Denied> {
        let authorizer = &self.pipeline().authorizer;
        if authorizer.is_member_list_public.load(Ordering::Relaxed) {
            return Ok(());
        }
        let Err(denied) = authorizer.authorize(context, Access::Status).await else {
            return Ok(());
        };
        let advice = match denied {
            Denied::NoUser => {
                "; for clients that list the members before they log in, such as Patroni up to \
                 4.1.0, start the nodes with --member-list-access all"
            }
            _ => "",
        };
        self.note_refusal("member_list", context, &format_args!("{denied}{advice}"));
        Err(denied)
    }

    /// Checks that the client may see the status, and returns a short-lived token with which this
    /// node asks other members as the same user; `None` while authentication is disabled.
    ///
    /// # Errors
    /// [`Denied`].
    pub async fn delegate(
        &self,
        context: &RequestContext,
        operation: &'static str,
    ) -> Result<Option<Bytes>, DoorError> {
        let caller = self.allow(context, operation, Access::Status).await?;
        Ok(self.pipeline().authorizer.token_of(&caller, DELEGATION))
    }

    /// Logs a user in; returns a token for [`Identity::Token`](crate::Identity::Token).
    ///
    /// # Errors
    /// [`Denied`], [`DoorError::AuthDisabled`], or as [`Door::range`].
    pub async fn log_in(
        &self,
        context: &RequestContext,
        name: &str,
        password: &Secret,
    ) -> Result<Bytes, DoorError> {
        let token = self.pipeline().authorizer.log_in(context, name, password).await;
        // The name is part of the request, and not of its identity.
        let identity = Identity::Password { user: name.into(), password: Secret::default() };
        let user = RequestContext { identity, ..context.clone() };
        match &token {
            Ok(_token) => self.pipeline().allowed("log_in", &user, None),
            Err(_refused) => self.pipeline().note("log_in", &user, &token),
        }
        token
    }

    /// Whether authentication is enabled, and the auth revision; for everybody.
    ///
    /// # Errors
    /// As [`Door::range`].
    pub async fn auth_status(&self, context: &RequestContext) -> Result<(bool, u64), DoorError> {
        self.pipeline().authorizer.catch_up(context).await?;
        Ok(self.store(|store| (store.auth().is_enabled(), store.auth().revision())))
    }

    /// Reads users and roles. `access` says which part the response will contain.
    ///
    /// # Errors
    /// As [`Door::range`].
    pub async fn auth(
        &self,
        context: &RequestContext,
        access: Access<'_>,
    ) -> Result<Arc<Auth>, DoorError> {
        let operation = ("auth", access);
        let read = self
            .read(context, operation, Consistency::Linearizable, |store| Arc::clone(store.auth()));
        Ok(read.await?.answer)
    }

    /// Enables authentication.
    ///
    /// # Errors
    /// As [`Door::put`].
    pub async fn enable_auth(&self, context: &RequestContext) -> Result<Written<u64>, DoorError> {
        let mut token_key = [0; TOKEN_KEY_LEN];
        secret_bytes(&mut token_key);
        let token_key = Secret::new(Bytes::copy_from_slice(&token_key));
        self.change_auth(context, AuthCommand::Enable { token_key }).await
    }

    /// Adds a user; without a password it can only log in by certificate.
    ///
    /// # Errors
    /// As [`Door::put`].
    pub async fn add_user(
        &self,
        context: &RequestContext,
        name: String,
        password: Option<Secret>,
    ) -> Result<Written<u64>, DoorError> {
        let password = match password {
            Some(password) => Some(self.hash(context, &name, password).await?),
            None => None,
        };
        self.change_auth(context, AuthCommand::AddUser { name, password }).await
    }

    /// Changes the password of a user.
    ///
    /// # Errors
    /// As [`Door::put`].
    pub async fn change_password(
        &self,
        context: &RequestContext,
        name: String,
        password: Secret,
    ) -> Result<Written<u64>, DoorError> {
        let password = self.hash(context, &name, password).await?;
        self.change_auth(context, AuthCommand::ChangePassword { name, password }).await
    }

    /// Changes users, roles or permissions; returns the auth revision from now on.
    ///
    /// # Errors
    /// As [`Door::put`].
    pub async fn change_auth(
        &self,
        context: &RequestContext,
        command: AuthCommand,
    ) -> Result<Written<u64>, DoorError> {
        self.await_format(context).await;
        let command = Command::Auth(command);
        let written = self.write_audited("change_auth", context, command).await?;
        Ok(written.map(|outcome| match outcome {
            Outcome::AuthChanged { auth_revision } => auth_revision,
            other => unreachable!("an outcome of another kind of command: {other:?}"),
        }))
    }

    /// Waits briefly for the format that has users: a new cluster upgrades to the newest format
    /// about a second after it is created.
    async fn await_format(&self, context: &RequestContext) {
        let until = context.deadline.min(Instant::now() + FORMAT_WAIT);
        while self.settings().format < AUTH_FORMAT && Instant::now() < until {
            sleep(FORMAT_CHECK).await;
        }
    }

    /// Hashes a new password, if the caller may set it.
    async fn hash(
        &self,
        context: &RequestContext,
        user: &str,
        password: Secret,
    ) -> Result<Secret, DoorError> {
        self.require(context, "change_auth", Access::Administer).await?;
        self.pipeline().authorizer.passwords.hash(password, salt(&context.origin, user)).await
    }
}
