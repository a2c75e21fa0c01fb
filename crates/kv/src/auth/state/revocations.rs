//! Whether a permission check that was made at an earlier auth revision still holds.
//!
//! It holds unless the user has lost a right since. Every change that takes a right away is
//! recorded with its auth revision, under the user or role that it concerns.
//!
//! Nothing is recorded before [`REVOCATIONS_FORMAT`](crate::REVOCATIONS_FORMAT). Until the first
//! change under that format, a check holds only at the revision at which it was made.

use super::Auth;
use crate::auth::rows::Subject;

impl Auth {
    /// Whether `principal` still has every right that it had at the auth revision `checked_at`.
    ///
    /// A principal that is not a user may stand for any users, such as
    /// [`SEVERAL_USERS`](crate::auth::SEVERAL_USERS), or be a deleted one. For it, every revocation
    /// counts.
    #[must_use]
    pub fn has_kept_rights(&self, principal: &str, checked_at: u64) -> bool {
        checked_at == self.revision
            || (self.last_revocation(principal)..self.revision).contains(&checked_at)
    }

    /// Whether revocations are recorded, which an older snapshot format cannot express.
    pub(crate) fn has_revocations(&self) -> bool {
        !self.revocations.is_empty()
    }

    /// The auth revision at which `principal` last lost a right, or may have.
    fn last_revocation(&self, principal: &str) -> u64 {
        let Some(&of_everybody) = self.revocations.get(&Subject::Everybody) else {
            return self.revision;
        };
        let revision_of = |subject| self.revocations.get(&subject).copied().unwrap_or(0);
        let Some(user) = self.users.get(principal) else {
            return of_everybody.max(revision_of(Subject::Somebody));
        };
        let of_user = revision_of(Subject::User(principal.to_owned()));
        let of_roles = user.roles.iter().map(|role| revision_of(Subject::Role(role.clone())));
        // The login revision covers a new password, and an earlier user of the same name.
        of_roles.chain([of_everybody, of_user, user.login_revision]).max().unwrap_or(0)
    }
}
