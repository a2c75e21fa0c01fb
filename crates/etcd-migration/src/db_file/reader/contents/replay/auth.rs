//! etcd's users and roles: what they allow, and how requests change them.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use mainstay_etcd_protocol::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest, request_op::Request as Operation},
};
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::{
    NotApplied, Rules, end_of,
    keys::Keys,
    operations, permissions,
    request::{Header, Request},
    require,
};
use crate::db_file::{
    RoleRow, UserRow,
    reader::{
        SavedDatabaseError,
        users::{AuthRows, TokenKey, decoded},
    },
};

/// The name of the user and of the role that may do everything.
const ROOT: &[u8] = b"root";

/// etcd's default.
const BCRYPT_COST: u32 = 10;

#[derive(Clone)]
pub(super) struct Auth {
    is_enabled: bool,
    revision: u64,
    users: BTreeMap<Bytes, UserRow>,
    roles: BTreeMap<Bytes, RoleRow>,
    token_key: TokenKey,
}

impl Auth {
    pub(super) fn new(rows: &AuthRows, token_key: TokenKey) -> Result<Self, SavedDatabaseError> {
        let user = |row: &Bytes| decoded(row, "authUsers").map(|it: UserRow| (it.name.clone(), it));
        let role = |row: &Bytes| decoded(row, "authRoles").map(|it: RoleRow| (it.name.clone(), it));
        Ok(Self {
            is_enabled: rows.is_enabled,
            // As after a start of etcd.
            revision: rows.revision.max(1),
            users: rows.users.iter().map(user).collect::<Result<_, _>>()?,
            roles: rows.roles.iter().map(role).collect::<Result<_, _>>()?,
            token_key,
        })
    }

    pub(super) fn into_rows(self) -> AuthRows {
        AuthRows {
            is_enabled: self.is_enabled,
            revision: self.revision,
            roles: self.roles.values().map(|role| role.encode_to_vec().into()).collect(),
            users: self.users.values().map(|user| user.encode_to_vec().into()).collect(),
        }
    }

    pub(super) fn is_admin(&self, caller: &Header) -> bool {
        !self.is_enabled || self.users.get(&caller.user).is_some_and(is_root)
    }

    /// What `caller` may do under `rules`.
    pub(super) const fn rights_of<'a>(&'a self, caller: &'a Header, rules: Rules) -> Rights<'a> {
        Rights { auth: self, caller, rules }
    }

    /// Applies a request that changes users or roles, or switches authentication.
    pub(super) fn change(&mut self, request: Request) -> Result<(), NotApplied> {
        let is_protected = |name: &str| self.is_enabled && name.as_bytes() == ROOT;
        match request {
            Request::EnableAuth(_) => {
                require(self.users.get(ROOT).is_some_and(is_root))?;
                // The only change that keeps the revision.
                self.is_enabled = true;
                return Ok(());
            }
            Request::DisableAuth(_) => require(std::mem::take(&mut self.is_enabled))?,
            Request::AddUser(add) => {
                require(!add.name.is_empty() && !self.users.contains_key(add.name.as_bytes()))?;
                let password = self.hash(&add.password, &add.hashed_password)?;
                let (name, options) = (Bytes::from(add.name), add.options);
                self.users
                    .insert(name.clone(), UserRow { name, password, roles: Vec::new(), options });
            }
            Request::DeleteUser(delete) => {
                require(!is_protected(&delete.name))?;
                require(self.users.remove(delete.name.as_bytes()).is_some())?;
            }
            Request::ChangePassword(change) => {
                let password = self.hash(&change.password, &change.hashed_password)?;
                self.user(&change.name)?.password = password;
            }
            Request::GrantRole(grant) => {
                let role = Bytes::from(grant.role);
                require(role == ROOT || self.roles.contains_key(&role))?;
                let roles = &mut self.user(&grant.user)?.roles;
                require(!roles.contains(&role))?;
                roles.push(role);
                roles.sort();
            }
            Request::RevokeRole(revoke) => {
                require(!(is_protected(&revoke.name) && is_protected(&revoke.role)))?;
                remove(&mut self.user(&revoke.name)?.roles, |role| *role == revoke.role)?;
            }
            Request::AddRole(add) => {
                let name = Bytes::from(add.name);
                require(!name.is_empty() && !self.roles.contains_key(&name))?;
                self.roles.insert(name.clone(), RoleRow { name, permissions: Vec::new() });
            }
            Request::DeleteRole(delete) => {
                require(!is_protected(&delete.role))?;
                require(self.roles.remove(delete.role.as_bytes()).is_some())?;
                for user in self.users.values_mut() {
                    user.roles.retain(|role| *role != delete.role);
                }
            }
            Request::GrantPermission(grant) => {
                let permission = grant.perm.ok_or(NotApplied::Refused)?;
                grant_permission(&mut self.role(&grant.name)?.permissions, permission)?;
            }
            Request::RevokePermission(revoke) => {
                let is_meant =
                    |it: &Permission| it.key == revoke.key && it.range_end == revoke.range_end;
                remove(&mut self.role(&revoke.role)?.permissions, is_meant)?;
            }
            _ => return Err(NotApplied::Undecided),
        }
        self.revision = self.revision.saturating_add(1);
        Ok(())
    }

    fn user(&mut self, name: &str) -> Result<&mut UserRow, NotApplied> {
        self.users.get_mut(name.as_bytes()).ok_or(NotApplied::Refused)
    }

    fn role(&mut self, name: &str) -> Result<&mut RoleRow, NotApplied> {
        self.roles.get_mut(name.as_bytes()).ok_or(NotApplied::Refused)
    }

    /// etcd 3.4 logs the password itself. Its salt is derived, so that a conversion that is resumed
    /// comes to the same state.
    fn hash(&self, password: &str, hashed: &str) -> Result<Bytes, NotApplied> {
        if password.is_empty() || !hashed.is_empty() {
            return BASE64_STANDARD
                .decode(hashed)
                .map(Bytes::from)
                .map_err(|_| NotApplied::Refused);
        }
        let seed =
            Sha256::new_with_prefix(self.token_key).chain_update(self.revision.to_be_bytes());
        let salt = *seed.finalize().first_chunk().expect("the hash has 32 bytes");
        let hash = bcrypt::hash_with_salt(password, BCRYPT_COST, salt);
        Ok(hash
            .map_err(|_| NotApplied::Undecided)?
            .format_for_version(bcrypt::Version::TwoA)
            .into())
    }
}

/// What one caller may do under the rules of some releases.
#[derive(Clone, Copy)]
pub(super) struct Rights<'a> {
    auth: &'a Auth,
    caller: &'a Header,
    rules: Rules,
}

impl Rights<'_> {
    pub(super) fn may_put(self, put: &PutRequest, keys: &Keys) -> bool {
        self.may(Type::Write, &put.key, &Bytes::new())
            && self.may_use_lease(put.lease, keys)
            && (!put.prev_kv || self.may(Type::Read, &put.key, &Bytes::new()))
    }

    pub(super) fn may_delete(self, delete: &DeleteRangeRequest) -> bool {
        let may = |access| self.may(access, &delete.key, &delete.range_end);
        may(Type::Write) && (!delete.prev_kv || may(Type::Read))
    }

    /// It takes the right to write all keys of the lease.
    pub(super) fn may_use_lease(self, id: i64, keys: &Keys) -> bool {
        !self.auth.is_enabled
            || keys.of_lease(id).all(|key| self.may(Type::Write, key, &Bytes::new()))
    }

    /// Both branches count. Earlier releases checked only the key of a put, and nothing nested.
    pub(super) fn may_run(self, txn: &TxnRequest, keys: &Keys) -> bool {
        let is_earlier = !self.rules.checks_whole_transactions();
        let may_read = |key, range_end| self.may(Type::Read, key, range_end);
        txn.compare.iter().all(|compare| may_read(&compare.key, &compare.range_end))
            && operations(txn).all(|operation| match operation {
                Operation::RequestRange(range) => may_read(&range.key, &range.range_end),
                Operation::RequestDeleteRange(delete) => self.may_delete(delete),
                Operation::RequestPut(put) if is_earlier => {
                    self.may(Type::Write, &put.key, &Bytes::new())
                }
                Operation::RequestPut(put) => self.may_put(put, keys),
                Operation::RequestTxn(nested) => is_earlier || self.may_run(nested, keys),
            })
    }

    fn may(self, access: Type, key: &Bytes, range_end: &Bytes) -> bool {
        let Self { auth, caller, rules } = self;
        if !auth.is_enabled {
            return true;
        }
        let user = auth.users.get(&caller.user).filter(|_| caller.auth_revision >= auth.revision);
        let Some(user) = user else { return false };
        let roles = user.roles.iter().filter_map(|role| auth.roles.get(role));
        let grants =
            |it: &&Permission| [access, Type::Readwrite].map(i32::from).contains(&it.perm_type);
        let granted = roles.flat_map(|role| &role.permissions).filter(grants);
        is_root(user) || permissions::cover(granted, (key, range_end), rules)
    }
}

fn is_root(user: &UserRow) -> bool {
    user.roles.iter().any(|role| role == ROOT)
}

/// Refuses if nothing is removed.
fn remove<T>(items: &mut Vec<T>, is_meant: impl Fn(&T) -> bool) -> Result<(), NotApplied> {
    require(items.iter().any(&is_meant))?;
    items.retain(|item| !is_meant(item));
    Ok(())
}

/// etcd replaces only the first permission with the same key, if that has the same end.
fn grant_permission(granted: &mut Vec<Permission>, new: Permission) -> Result<(), NotApplied> {
    let is_range = end_of(&new.key, &new.range_end).is_none_or(|end| new.key < end);
    if new.key.is_empty() || !is_range {
        // Only later patch releases refuse it.
        return Err(NotApplied::Undecided);
    }
    match granted.iter_mut().find(|it| it.key == new.key).filter(|it| it.range_end == new.range_end)
    {
        Some(same) => *same = new,
        None => {
            granted.push(new);
            granted.sort_by(|one, other| one.key.cmp(&other.key));
        }
    }
    Ok(())
}
