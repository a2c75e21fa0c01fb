//! Tells whether the users and roles of a server have changed, without reading a snapshot.

use mainstay_etcd_protocol::etcdserverpb::{
    AuthRoleGetRequest, AuthStatusRequest, AuthUserGetRequest,
};
use prost::Message as _;
use tonic::{Code, Response, Status};
use xxhash_rust::xxh3::Xxh3;

use super::{EtcdClient, EtcdError, GrpcServiceClients};

/// What changes with the users and roles of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::import) struct AuthState {
    is_enabled: bool,
    pub(in crate::import) version: AuthVersion,
}

/// Identifies one state of the users and roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::import) enum AuthVersion {
    /// The auth revision, which counts every change.
    Revision(u64),
    /// A hash of everything but the passwords; etcd 3.4 does not show its auth revision.
    Listing(u64),
}

impl EtcdClient {
    /// Queries the state of users and roles.
    pub(in crate::import) async fn auth_state(&mut self) -> Result<AuthState, EtcdError> {
        let shown = self.call("show whether it has users", |mut clients| async move {
            clients.auth.auth_status(AuthStatusRequest {}).await
        });
        let (is_enabled, version) = match shown.await {
            Ok(status) => (status.enabled, AuthVersion::Revision(status.auth_revision)),
            Err(EtcdError::Refused { code: Code::Unimplemented, .. }) => {
                let mut hash = Xxh3::new();
                self.hash_users(&mut hash).await?;
                self.hash_roles(&mut hash).await?;
                (self.token.is_some(), AuthVersion::Listing(hash.digest()))
            }
            Err(error) => return Err(error),
        };
        Ok(AuthState { is_enabled, version })
    }

    async fn hash_users(&mut self, hash: &mut Xxh3) -> Result<(), EtcdError> {
        for name in &self.user_names().await? {
            let shown = self.call("show a user", |mut clients: GrpcServiceClients| async move {
                or_deleted(clients.auth.user_get(AuthUserGetRequest { name: name.clone() }).await)
            });
            hash.update(format!("{name:?}{:?}", shown.await?.roles).as_bytes());
        }
        Ok(())
    }

    async fn hash_roles(&mut self, hash: &mut Xxh3) -> Result<(), EtcdError> {
        for role in &self.role_names().await? {
            let shown = self.call("show a role", |mut clients: GrpcServiceClients| async move {
                or_deleted(clients.auth.role_get(AuthRoleGetRequest { role: role.clone() }).await)
            });
            hash.update(format!("{role:?}").as_bytes());
            shown
                .await?
                .perm
                .iter()
                .for_each(|it| hash.update(&it.encode_length_delimited_to_vec()));
        }
        Ok(())
    }
}

/// An empty response for a user or role that was deleted since it was listed.
fn or_deleted<R: Default>(shown: Result<Response<R>, Status>) -> Result<Response<R>, Status> {
    match shown {
        Err(status) if status.message().contains("name not found") => {
            Ok(Response::new(R::default()))
        }
        shown => shown,
    }
}
