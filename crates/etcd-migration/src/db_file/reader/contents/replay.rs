//! Applies the requests in etcd's log to the contents of its database, by etcd's rules.
//!
//! The log also has the requests that etcd refused when it applied them, so those are refused here
//! too. etcd's quota is not among the rules: a write beyond it takes effect, and the alarm that it
//! raises is an entry of its own. Where releases of etcd differ, nothing is guessed.

mod auth;
mod keys;
mod request;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, io};

use bytes::Bytes;
use mainstay_etcd_protocol::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, RequestOp, TxnRequest, alarm_request::AlarmAction,
    request_op::Request as Operation,
};
use prost::Message as _;

use self::{
    auth::Auth,
    keys::Keys,
    request::{Header, RaftRequest, Request},
};
use crate::db_file::reader::{
    SavedDatabaseError,
    contents::{Tables, Version},
    users::TokenKey,
};

/// Why an entry has no effect.
#[derive(Debug)]
enum NotApplied {
    /// Every etcd refuses it.
    Refused,
    /// See [`ReplayError::Undecided`].
    Undecided,
    Unreadable(io::Error),
}

/// Why the replay ends before an entry.
#[derive(Debug)]
pub(crate) enum ReplayError {
    /// The request is not understood, or some releases of etcd refuse it and others do not.
    Undecided,
    /// A value that it compares cannot be read.
    Unreadable(io::Error),
}

/// Contents that are being brought up to date.
pub(crate) struct Replay {
    keys: Keys,
    auth: Auth,
    /// The types of the raised alarms, with their members.
    alarms: BTreeSet<(i32, u64)>,
}

impl Replay {
    /// `token_key` seeds the salts of the passwords that etcd 3.4 hashes while it applies them.
    pub(crate) fn new(
        tables: Tables,
        versions: Vec<Version>,
        alarms: &[AlarmMember],
        token_key: TokenKey,
    ) -> Result<Self, SavedDatabaseError> {
        Ok(Self {
            auth: Auth::new(&tables.auth, token_key)?,
            keys: Keys::new(tables, versions),
            alarms: alarms.iter().map(|alarm| (alarm.alarm, alarm.member_id)).collect(),
        })
    }

    /// Applies the data of the next entry. After an error nothing has changed.
    pub(crate) fn apply(&mut self, data: &[u8]) -> Result<(), ReplayError> {
        let Ok(RaftRequest { header, request: Some(request) }) = RaftRequest::decode(data) else {
            return Err(ReplayError::Undecided);
        };
        match self.run(&header.unwrap_or_default(), request) {
            Ok(()) | Err(NotApplied::Refused) => Ok(()),
            Err(NotApplied::Undecided) => Err(ReplayError::Undecided),
            Err(NotApplied::Unreadable(error)) => Err(ReplayError::Unreadable(error)),
        }
    }

    /// The revision after the entries so far.
    pub(crate) const fn revision(&self) -> u64 {
        self.keys.revision()
    }

    /// Whether etcd has found that its members differ.
    pub(crate) fn is_corrupt(&self) -> bool {
        self.has_alarm(AlarmType::Corrupt)
    }

    pub(crate) fn finish(self) -> (Tables, Vec<Version>) {
        let (tables, versions) = self.keys.finish();
        (Tables { auth: self.auth.into_rows(), ..tables }, versions)
    }

    fn run(&mut self, caller: &Header, request: Request) -> Result<(), NotApplied> {
        let (is_full, is_corrupt) = (self.has_alarm(AlarmType::Nospace), self.is_corrupt());
        // Up to etcd 3.5, an alarm switches the checks of permissions off until the next start.
        let is_unchecked = |rules| rules == Rules::Earlier && (is_full || is_corrupt);
        let alone = |operation| TxnRequest {
            success: vec![RequestOp { request: Some(operation) }],
            ..TxnRequest::default()
        };
        match request {
            Request::Put(put) => {
                require(!is_corrupt && !is_full)?;
                require(self.auth.may_put(caller, &put, &self.keys))?;
                self.keys.txn(&alone(Operation::RequestPut(put)))
            }
            Request::Delete(delete) => {
                require(!is_corrupt)?;
                require_in_all_releases(|rules| {
                    is_unchecked(rules) || self.auth.may_delete(caller, &delete)
                })?;
                self.keys.txn(&alone(Operation::RequestDeleteRange(delete)))
            }
            Request::Txn(txn) => {
                require(!is_corrupt)?;
                require_in_all_releases(|rules| {
                    !(is_full && has_put(&txn, rules))
                        && (is_unchecked(rules)
                            || self.auth.may_run(caller, &txn, &self.keys, rules))
                })?;
                self.keys.txn(&txn)
            }
            Request::Compact(compaction) => {
                require(!is_corrupt)?;
                self.keys.compact(compaction.revision)
            }
            Request::Grant(lease) => {
                require(!is_corrupt && !is_full)?;
                self.keys.grant(&lease)
            }
            Request::Revoke(lease) => {
                require(!is_corrupt)?;
                require_in_all_releases(|rules| {
                    is_unchecked(rules)
                        || (rules == Rules::Later && self.auth.is_admin(caller))
                        || self.auth.may_use_lease(caller, lease.id, &self.keys)
                })?;
                self.keys.revoke(lease.id)
            }
            Request::Alarm(alarm) => {
                self.alarm(&alarm);
                Ok(())
            }
            change => {
                require_in_all_releases(|rules| is_unchecked(rules) || self.auth.is_admin(caller))?;
                self.auth.change(change)
            }
        }
    }

    fn alarm(&mut self, request: &AlarmRequest) {
        let alarm = (request.alarm, request.member_id);
        match request.action() {
            AlarmAction::Activate => drop(self.alarms.insert(alarm)),
            AlarmAction::Deactivate => drop(self.alarms.remove(&alarm)),
            AlarmAction::Get => {}
        }
    }

    fn has_alarm(&self, wanted: AlarmType) -> bool {
        self.alarms.iter().any(|(alarm, _member)| *alarm == i32::from(wanted))
    }
}

/// Patch releases of etcd have corrected some checks, and its files do not name the release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rules {
    Earlier,
    Later,
}

fn require(is_allowed: bool) -> Result<(), NotApplied> {
    is_allowed.then_some(()).ok_or(NotApplied::Refused)
}

fn require_in_all_releases(is_allowed: impl Fn(Rules) -> bool) -> Result<(), NotApplied> {
    match (is_allowed(Rules::Earlier), is_allowed(Rules::Later)) {
        (true, true) => Ok(()),
        (false, false) => Err(NotApplied::Refused),
        _ => Err(NotApplied::Undecided),
    }
}

/// The operations of both branches.
fn operations(txn: &TxnRequest) -> impl Iterator<Item = &Operation> {
    txn.success.iter().chain(&txn.failure).filter_map(|operation| operation.request.as_ref())
}

/// Whether a transaction counts as one that needs space.
fn has_put(txn: &TxnRequest, rules: Rules) -> bool {
    operations(txn).any(|operation| match operation {
        Operation::RequestPut(_) => true,
        Operation::RequestTxn(nested) => rules == Rules::Later && has_put(nested, rules),
        Operation::RequestRange(_) | Operation::RequestDeleteRange(_) => false,
    })
}

/// The first key after the range from `key` to `range_end` in etcd's notation; `None` if the range
/// is open.
fn end_of(key: &[u8], range_end: &Bytes) -> Option<Bytes> {
    match &range_end[..] {
        [] => Some([key, &[0]].concat().into()),
        [0] => None,
        _ => Some(range_end.clone()),
    }
}
