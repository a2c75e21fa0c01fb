//! Users, roles and permissions.

use std::collections::BTreeMap;

use http::Method;
use mainstay_api::{AuthChange, AuthChanged, AuthStatus, Role, Roles, User, Users};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

use crate::{
    client::Client,
    error::CallError,
    response::Response,
    retry::{Call, unsendable},
    write_origin::fresh_key,
};

impl Client {
    /// Whether authentication is enabled.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn auth_status(&self) -> Result<Response<AuthStatus>, CallError> {
        self.call_json(&Call::read("/v1/auth")).await
    }

    /// Changes users, roles or permissions.
    ///
    /// # Errors
    /// [`CallError`]; if the change is refused, the [`code`](CallError::code) states the reason.
    pub async fn change_auth(
        &self,
        change: &AuthChange,
    ) -> Result<Response<AuthChanged>, CallError> {
        let call = Call::write(Method::POST, "/v1/auth").flag("force", self.is_forced).json(change);
        self.call_json(&call.origin(&fresh_key())?).await
    }

    /// Changes limits of a role, by name, such as `space` to `64MiB`. The value `off` removes one.
    ///
    /// # Errors
    /// [`CallError`]; the code is `role_not_found` or `bad_setting` for such a mistake.
    pub async fn limit_role(
        &self,
        role: &str,
        limits: &BTreeMap<String, String>,
    ) -> Result<Response<AuthChanged>, CallError> {
        let path = format!("/v1/auth/roles/{}/limits", utf8_percent_encode(role, NON_ALPHANUMERIC));
        self.call_json(&Call::write(Method::PUT, path).json(limits).origin(&fresh_key())?).await
    }

    /// All users.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn users(&self) -> Result<Response<Vec<User>>, CallError> {
        let response = self.call_json::<Users>(&Call::read("/v1/auth/users")).await?;
        Ok(response.map(|response| response.users))
    }

    /// A user.
    ///
    /// # Errors
    /// [`CallError`]; the code is `user_not_found` if it does not exist.
    pub async fn user(&self, name: &str) -> Result<Response<User>, CallError> {
        self.read_named("users", name, |user: &User| &user.name).await
    }

    /// All roles.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn roles(&self) -> Result<Response<Vec<Role>>, CallError> {
        let response = self.call_json::<Roles>(&Call::read("/v1/auth/roles")).await?;
        Ok(response.map(|response| response.roles))
    }

    /// A role.
    ///
    /// # Errors
    /// [`CallError`]; the code is `role_not_found` if it does not exist.
    pub async fn role(&self, name: &str) -> Result<Response<Role>, CallError> {
        self.read_named("roles", name, |role: &Role| &role.name).await
    }

    /// Reads the user or role `name`, and no other to which a proxy has changed the path.
    async fn read_named<T: DeserializeOwned>(
        &self,
        kind: &str,
        name: &str,
        name_of: fn(&T) -> &String,
    ) -> Result<Response<T>, CallError> {
        let path = format!("/v1/auth/{kind}/{}", utf8_percent_encode(name, NON_ALPHANUMERIC));
        let read = self.call_json(&Call::read(path)).await?;
        let is_same = name_of(&read.value) == name;
        is_same.then_some(read).ok_or_else(|| unsendable("a proxy has changed the name"))
    }
}
