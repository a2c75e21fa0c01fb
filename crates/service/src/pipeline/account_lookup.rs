//! Finds the account to which a request is charged.

use std::sync::Arc;

use crate::{
    accounts::{Account, Accounts},
    auth::authorizer::Caller,
    context::RequestContext,
};

impl Accounts {
    /// The account of a request that was authorized for `caller`. Its connection counts for that
    /// account from now on.
    pub(crate) fn of(&self, context: &RequestContext, caller: &Caller) -> Arc<Account> {
        let rights = match caller {
            Caller::User(rights) => Some(&**rights),
            Caller::Anybody => None,
        };
        let find = || match rights {
            Some(rights) => self.find(rights.account_key, || Arc::from(&*rights.user)),
            None => self.of_address(context.client.ip()),
        };
        let account = match &context.connection {
            Some(connection) => connection.account_for(rights.map(|it| it.account_key), find),
            None => find(),
        };
        if let Some(rights) = rights {
            self.follow_user(
                &account,
                &rights.limits,
                rights.grants.is_root(),
                rights.auth_revision,
            );
        }
        account
    }

    /// The account of a request whose user is not known: that of its connection's last request, or
    /// else that of its address.
    pub(crate) fn of_connection(&self, context: &RequestContext) -> Arc<Account> {
        self.last_of(context.connection.as_deref(), context.client)
    }
}
