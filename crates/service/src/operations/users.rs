//! The operations on users, roles and permissions.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use mainstay_kv::{Auth, AuthCommand, Store, auth::Secret};
use mainstay_world::secret_bytes;

use crate::{
    auth::{authorizer::Caller, passwords::salt, rules::Access, tokens::TokenPolicy},
    context::{Identity, RequestContext},
    error::{Denied, ServiceError},
    operations::{Service, authorized::Authorized},
    pipeline::command,
    response::{Consistency, WriteResult},
};

/// The number of random bytes that tokens are bound to.
const TOKEN_KEY_LEN: usize = 32;

impl Service {
    /// Sets which tokens this node issues, instead of [`TokenPolicy::DEFAULT`].
    ///
    /// # Panics
    /// If it was set before.
    pub fn set_token_policy(&self, policy: TokenPolicy) {
        let authorizer = &self.0.pipeline.authorizer;
        authorizer.policy.set(policy).expect("the policy is set once, at the start");
    }

    /// Sets whether clients without a user may call etcd's `MemberList`; by default they may not.
    pub fn set_member_list_public(&self, is_public: bool) {
        self.0.pipeline.authorizer.is_member_list_public.store(is_public, Ordering::Relaxed);
    }

    /// Sets whether this node serves only the certificate of `root` while authentication is disabled, and
    /// refuses to disable it. By default it does neither.
    pub fn set_users_required(&self, is_required: bool) {
        self.0.pipeline.authorizer.requires_users.store(is_required, Ordering::Relaxed);
    }

    /// Checks that the client may call etcd's `MemberList`.
    ///
    /// # Errors
    /// [`ServiceError::Denied`], which is recorded together with the option that allows the call.
    pub async fn authorize_member_list<'a>(
        &'a self,
        context: &'a RequestContext,
    ) -> Result<Authorized<'a>, ServiceError> {
        let authorizer = &self.0.pipeline.authorizer;
        if authorizer.is_member_list_public.load(Ordering::Relaxed) {
            return Ok(Authorized { service: self, caller: Caller::Anybody });
        }
        let denied = match authorizer.authorize(context, Access::Status).await {
            Ok(caller) => return Ok(Authorized { service: self, caller }),
            Err(denied) => denied,
        };
        let advice = match denied {
            Denied::NoUser => {
                "; for clients that list the members before they log in, such as Patroni up to \
                 4.1.0, start the nodes with --member-list-access all"
            }
            _ => "",
        };
        self.0.pipeline.record_refusal("member_list", context, &format_args!("{denied}{advice}"));
        Err(denied.into())
    }

    /// Logs a user in; returns a token for [`Identity::Token`](crate::Identity::Token).
    ///
    /// # Errors
    /// [`Denied`], [`ServiceError::AuthDisabled`], or as [`Service::range`].
    pub async fn log_in(
        &self,
        context: &RequestContext,
        name: &str,
        password: &Secret,
    ) -> Result<Bytes, ServiceError> {
        let token = self.0.pipeline.authorizer.log_in(context, name, password).await;
        // The name is part of the request, and not of its identity.
        let identity = Identity::Password { user: name.into(), password: Secret::default() };
        let user = RequestContext { identity, ..context.clone() };
        token
            .inspect(|_token| self.0.pipeline.record_allowed("log_in", &user, None))
            .map_err(|error| self.0.pipeline.record_error("log_in", &user, error))
    }

    /// Whether authentication is enabled, and the auth revision; for everybody.
    ///
    /// # Errors
    /// As [`Service::range`].
    pub async fn auth_status(&self, context: &RequestContext) -> Result<(bool, u64), ServiceError> {
        self.catch_up(context).await?;
        Ok(self.replica().read(|store| (store.auth().is_enabled(), store.auth().revision())))
    }

    /// Reads users and roles. `access` says which part the response will contain.
    ///
    /// # Errors
    /// As [`Service::range`].
    pub async fn auth(
        &self,
        context: &RequestContext,
        access: Access<'_>,
    ) -> Result<Arc<Auth>, ServiceError> {
        let auth = |store: &Store| Ok(Arc::clone(store.auth()));
        let read =
            self.0.pipeline.read_store(context, ("auth", access), Consistency::Linearizable, auth);
        Ok(read.await?.value)
    }

    /// Enables authentication.
    ///
    /// # Errors
    /// As [`Service::put`].
    pub async fn enable_auth(
        &self,
        context: &RequestContext,
    ) -> Result<WriteResult<u64>, ServiceError> {
        let mut token_key = [0; TOKEN_KEY_LEN];
        secret_bytes(&mut token_key);
        let token_key = Secret::new(Bytes::copy_from_slice(&token_key));
        self.change_auth(context, AuthCommand::Enable { token_key }).await
    }

    /// Adds a user; without a password it can only log in by certificate.
    ///
    /// # Errors
    /// As [`Service::put`].
    pub async fn add_user(
        &self,
        context: &RequestContext,
        name: String,
        password: Option<Secret>,
    ) -> Result<WriteResult<u64>, ServiceError> {
        let password = match password {
            Some(password) => Some(self.hash(context, &name, password).await?),
            None => None,
        };
        self.change_auth(context, AuthCommand::AddUser { name, password }).await
    }

    /// Whether the user `name` exists with this password, or without one if that is `None`.
    ///
    /// # Errors
    /// As [`Service::auth`].
    pub async fn has_user(
        &self,
        context: &RequestContext,
        name: &str,
        password: Option<&Secret>,
    ) -> Result<bool, ServiceError> {
        let auth = self.auth(context, Access::Administer).await?;
        let Some(user) = auth.user(name) else { return Ok(false) };
        let Some(password) = password else { return Ok(user.password().is_none()) };
        Ok(self.0.pipeline.authorizer.passwords.is_of(user, password).await?)
    }

    /// Changes the password of a user. After an empty one, no password logs in.
    ///
    /// # Errors
    /// As [`Service::put`].
    pub async fn change_password(
        &self,
        context: &RequestContext,
        name: String,
        password: Secret,
    ) -> Result<WriteResult<u64>, ServiceError> {
        let password = self.hash(context, &name, password).await?;
        self.change_auth(context, AuthCommand::ChangePassword { name, password }).await
    }

    /// Changes users, roles or permissions; returns the auth revision from now on.
    ///
    /// # Errors
    /// As [`Service::put`].
    pub async fn change_auth(
        &self,
        context: &RequestContext,
        change: AuthCommand,
    ) -> Result<WriteResult<u64>, ServiceError> {
        let is_required = self.0.pipeline.authorizer.requires_users.load(Ordering::Relaxed);
        if change == AuthCommand::Disable && is_required {
            let caller = self.authorize(context, "change_auth", Access::Administer).await?.caller;
            let missing = "the permission to disable authentication, because this node has the \
                           option require_users";
            let (user, missing) = (caller.user().to_owned(), missing.to_owned());
            return Err(Denied::NotPermitted { user, missing }.into());
        }
        self.write_audited(context, command::change_auth(change)).await
    }

    /// Hashes a new password, if the caller may set it.
    async fn hash(
        &self,
        context: &RequestContext,
        user: &str,
        password: Secret,
    ) -> Result<Secret, ServiceError> {
        self.authorize(context, "change_auth", Access::Administer).await?;
        self.0.pipeline.authorizer.passwords.hash(password, salt(&context.origin, user)).await
    }
}
