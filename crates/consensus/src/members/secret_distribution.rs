//! Agrees on the secret of the cluster, and supplies new members with it.
//!
//! The leader checks periodically. When all members respond, it lets them choose a secret. The secret
//! is in force only when every member has stored it, so nobody is shut out. Later members get it from
//! the leader when they are added. A voter that has lost it gets it from any member that refuses its
//! calls.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use mainstay_peer::{
    message::{
        ClusterSecretRequest, ClusterSecretResponse, PeerRequest, PeerResponse, SecretBytes,
    },
    secret::ClusterSecret,
};
use mainstay_world as world;
use tracing::{info, warn};

use crate::task_context::{ClusterChanges, NodeContext};

/// How often a node checks.
const INTERVAL: Duration = Duration::from_millis(250);

/// The pause after an attempt that a member did not take part in, for example because its disk is
/// full.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

pub(crate) struct SecretDistributor {
    pub(crate) node: NodeContext,
    pub(crate) secret: ClusterSecret,
}

impl SecretDistributor {
    /// Distributes the cluster secret, with which members authenticate to each other, until the
    /// node stops. The secret is "in force" once all members have stored it and callers must prove
    /// that they know it.
    ///
    /// If no secret is in force, the leader has the members agree on one. Afterwards it tells each
    /// member once per term to enforce it. In addition, every node sends the secret to voters whose
    /// calls it has rejected for lack of it.
    pub(crate) async fn run(self) {
        // The members that are known to demand the secret, in the present term.
        let mut informed = BTreeSet::new();
        let mut term = 0;
        let mut changes = ClusterChanges::of(&self.node);
        loop {
            // With nothing left to do, waits for the next change in the cluster.
            if self.is_settled(term, &informed) {
                changes.next().await;
            }
            world::sleep_aligned(INTERVAL).await;
            if self.secret.is_in_force() {
                self.inform_refused_voters(&mut informed).await;
            }
            let leadership = *self.node.leadership.borrow();
            if !leadership.leads {
                continue;
            }
            if term != leadership.term {
                term = leadership.term;
                informed.clear();
            }
            if self.secret.is_in_force() {
                for id in &self.others() - &informed {
                    if self.node.peers.links.is_healthy(id) {
                        self.inform(id, &mut informed).await;
                    }
                }
            } else if let Some(others) = self.others_if_all_respond() {
                let is_in_force = self.agree(term, &others).await;
                if is_in_force {
                    info!("the members of the cluster prove from now on that they know its secret");
                } else {
                    world::sleep(PAUSE_AFTER_FAILURE).await;
                }
            }
        }
    }

    /// Whether the distribution of the cluster secret has nothing left to do. That requires:
    /// - This node demands the secret from callers.
    /// - If it leads, it has told all members to demand it. `informed` are those told in `term`.
    /// - No peer has failed to prove that it knows the secret since the last check.
    fn is_settled(&self, term: u64, informed: &BTreeSet<u64>) -> bool {
        let leadership = *self.node.leadership.borrow();
        let has_informed_all = || term == leadership.term && self.others().is_subset(informed);
        self.secret.is_in_force()
            && (!leadership.leads || has_informed_all())
            && !self.node.peers.links.all().iter().any(|link| link.has_failed_proof())
    }

    /// The other members, voters and learners, without reservations that no node has claimed.
    fn others(&self) -> BTreeSet<u64> {
        let membership = self.node.peers.membership.borrow();
        let started = membership.records().filter(|(_id, record)| !record.is_unclaimed());
        started.map(|(id, _record)| *id).filter(|id| *id != self.node.peers.node_id).collect()
    }

    /// The ids of the other members, if all of them respond.
    fn others_if_all_respond(&self) -> Option<BTreeSet<u64>> {
        let others = self.others();
        others.iter().all(|id| self.node.peers.links.is_healthy(*id)).then_some(others)
    }

    /// Has this node and all `others` choose a secret, in one round of Paxos with `term` as its
    /// ballot and every member as its quorum. A secret that any member has accepted before is
    /// reused. Returns whether the secret is now in force on this node.
    async fn agree(&self, term: u64, others: &BTreeSet<u64>) -> bool {
        // The secrets that members have accepted before, ordered by term.
        let mut accepted = BTreeSet::new();
        for response in self.query_all(others, &ClusterSecretRequest::Prepare { term }).await {
            let Some(ClusterSecretResponse::Promised(known)) = response else { return false };
            accepted.extend(known.map(|(term, secret)| (term, secret.0)));
        }
        let newest = accepted.last().map(|(_term, secret)| SecretBytes(*secret));
        let secret = newest.unwrap_or_else(|| {
            let mut secret = [0; 32];
            world::secret_bytes(&mut secret);
            SecretBytes(secret)
        });
        let responses =
            self.query_all(others, &ClusterSecretRequest::Accept { term, secret }).await;
        let have_all_accepted = responses.iter().all(is_accepted);
        // A member that was added meanwhile does not have the secret yet.
        if !have_all_accepted || self.others() != *others {
            return false;
        }
        let Some(fingerprint) = self.secret.fingerprint() else { return false };
        self.secret.handle(ClusterSecretRequest::Enforce { fingerprint }).await
            == ClusterSecretResponse::Accepted(true)
    }

    /// Sends the cluster secret to each voter whose call this node has rejected because the voter
    /// did not know the secret. Followers do this too, because that voter may be the leader itself.
    ///
    /// `informed` are the members that are known to have the secret. A rejected learner is only
    /// removed from that set, so that the leader sends it the secret again.
    ///
    /// The secret goes to the member's recorded address, not to the caller, who may be an impostor.
    async fn inform_refused_voters(&self, informed: &mut BTreeSet<u64>) {
        for link in self.node.peers.links.all() {
            let id = link.node_id;
            // `take_failed_proof` reads and clears the note that a call of this peer was rejected.
            if link.is_healthy() && link.take_failed_proof() {
                informed.remove(&id);
                let is_voter = self.node.peers.membership.borrow().is_voter(id);
                if is_voter {
                    self.inform(id, informed).await;
                }
            }
        }
    }

    /// Tells the member `id` that the secret is in force, and supplies the secret if the member
    /// does not know it. On success the member is added to `informed`.
    async fn inform(&self, id: u64, informed: &mut BTreeSet<u64>) {
        let Some((term, secret)) = self.secret.accepted() else { return };
        let Some(fingerprint) = self.secret.fingerprint() else { return };
        let mut response = self.call(id, ClusterSecretRequest::Enforce { fingerprint }).await;
        if response == Some(ClusterSecretResponse::Accepted(false)) {
            response = self.call(id, ClusterSecretRequest::Supply { term, secret }).await;
        }
        if is_accepted(&response) {
            informed.insert(id);
        } else if response.is_some() {
            warn!(member = id, "a member has another secret than its cluster");
        }
    }

    /// Sends `call` to all `others`, then handles it on this node. Returns all responses, with
    /// `None` for each call that failed.
    async fn query_all(
        &self,
        others: &BTreeSet<u64>,
        call: &ClusterSecretRequest,
    ) -> Vec<Option<ClusterSecretResponse>> {
        let mut responses = join_all(others.iter().map(|id| self.call(*id, call.clone()))).await;
        responses.push(Some(self.secret.handle(call.clone()).await));
        responses
    }

    /// Sends a request about the secret to the member `id`; `None` if the call fails.
    async fn call(&self, id: u64, call: ClusterSecretRequest) -> Option<ClusterSecretResponse> {
        let link = self.node.peers.links.find(id)?;
        match link.control.call(&PeerRequest::Secret(call)).await {
            Ok(PeerResponse::Secret(response)) => Some(response),
            Ok(_) | Err(_) => None,
        }
    }
}

fn is_accepted(response: &Option<ClusterSecretResponse>) -> bool {
    *response == Some(ClusterSecretResponse::Accepted(true))
}
