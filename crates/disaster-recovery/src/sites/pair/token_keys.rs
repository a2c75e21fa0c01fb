//! Lets each site of a pair accept the tokens of the other.
//!
//! Each site signs tokens with a key of its own, and the primary replicates the public keys of both. A
//! standby cannot write to the primary, so it leaves its public key in the archive.

use std::{collections::BTreeSet, time::Duration};

use mainstay_kv::{SiteCommand, TOKEN_VERIFIERS_FORMAT, TokenVerifier};

use super::other_site::Schedule;
use crate::{
    Sites,
    archive::{lineage::chain_of, object_names::ObjectNames},
    archiver::identity,
};

/// The longest pause between two attempts to exchange a key.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Far more than a key takes, even encrypted.
const BYTES_MAX: usize = 4_096;

/// What a leader has done about the keys.
#[derive(Default)]
pub(super) struct TokenKeyExchange {
    /// The keys of other sites that it has read, and their clusters.
    read: BTreeSet<(u64, TokenVerifier)>,
    /// The key that it has left in the archive as a standby.
    published: Option<TokenVerifier>,
    schedule: Schedule,
}

fn object_name(home: u64, cluster_id: u64) -> String {
    format!("{}{cluster_id:016x}-token-key", ObjectNames::new(home).site_records())
}

impl TokenKeyExchange {
    /// Takes the next step at a leader. After a failure, a later call tries again.
    pub(super) async fn step(&mut self, sites: &Sites) -> Option<()> {
        let replica = sites.replica();
        let known = replica.read(|store| store.auth().token_verifiers().map(<[_]>::to_vec))?;
        let (pair, site) = (replica.gate().stored_pair()?, replica.site());
        let own = identity(sites.cluster())?;
        let home = chain_of(&site, own).home;
        if home == 0 || replica.settings().format < TOKEN_VERIFIERS_FORMAT {
            return None;
        }
        let (archive, secret) = (sites.archive(home), sites.log().secret());
        let (is_lasting, own_key) = (secret.is_in_force(), secret.token_signer().verifier());
        if !site.is_primary() {
            let is_due = self.published != Some(own_key) && is_lasting;
            if is_due && self.schedule.is_due(PAUSE_MAX) {
                let key = own_key.to_vec().into();
                archive.create_once(&object_name(home, own.cluster_id), key).await.ok()?;
                self.published = Some(own_key);
            }
            return Some(());
        }
        let others = pair.rules.sites.iter().map(|site| site.cluster_id);
        let mut unread =
            others.filter(|id| *id != own.cluster_id && self.read.iter().all(|it| it.0 != *id));
        if let Some(other) = unread.next_back().filter(|_id| self.schedule.is_due(PAUSE_MAX))
            && let Ok(Some(bytes)) = archive.get(&object_name(home, other), BYTES_MAX).await
            && let Ok(key) = TokenVerifier::try_from(&bytes[..])
        {
            self.read.insert((other, key));
        }
        let own_key = pair.rules.is_paired().then_some(own_key);
        let missing =
            self.read.iter().map(|it| it.1).chain(own_key).find(|key| !known.contains(key))?;
        sites.propose_to_site(SiteCommand::AddTokenVerifier(missing)).await.ok()
    }
}
