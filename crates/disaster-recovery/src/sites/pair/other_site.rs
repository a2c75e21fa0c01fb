//! What a primary learns of its standby from the records in the archive: that there is one, and which
//! formats it can follow.

use std::time::Duration;

use mainstay_consensus::OtherSiteFormat;
use mainstay_world::{self as world, Instant};

use crate::{
    Sites,
    archive::{
        lineage::chain_of,
        site_record::{FormatRecord, SiteRecord, list_records},
    },
    archiver::identity,
    sites::pair::CHANGE_TIMEOUT,
};

/// The longest pause between two listings while a format waits for the standby.
const FORMAT_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The same while no standby is known; each listing is charged for.
const STANDBY_PAUSE_MAX: Duration = Duration::from_secs(30 * 60);

/// Why the records of the other sites cannot be listed.
#[derive(Debug, thiserror::Error)]
enum ListError {
    #[error("this node is in no cluster")]
    NotMember,
    #[error("the archive does not respond")]
    Timeout,
    #[error("{}", mainstay_world::with_causes(.0))]
    Archive(crate::archive::ArchiveError),
}

/// When the records are listed next.
#[derive(Default)]
pub(super) struct OtherSiteSearch {
    for_format: Schedule,
    for_standby: Schedule,
}

/// Pauses that double, from a second on.
#[derive(Default)]
pub(super) struct Schedule(Option<(Instant, Duration)>);

impl Schedule {
    pub(super) fn is_due(&mut self, pause_max: Duration) -> bool {
        let pause = match self.0 {
            None => Duration::from_secs(1),
            Some((last, pause)) if last.elapsed() >= pause => pause_max.min(2 * pause),
            Some(_waiting) => return false,
        };
        self.0 = Some((Instant::now(), pause));
        true
    }
}

impl OtherSiteSearch {
    /// Tells consensus what the standby can follow, while a format waits for that.
    pub(super) async fn report_format(&mut self, sites: &Sites) {
        let cluster = sites.cluster();
        if cluster.held_up_format().is_none_or(|held| held.other_site.is_none()) {
            self.for_format = Schedule::default();
            return;
        }
        if !self.for_format.is_due(FORMAT_PAUSE_MAX) {
            return;
        }
        let (rules, seen) = (&sites.replica().gate().pair().rules, sites.observations());
        let reported = seen.witness.standby.as_ref().map(|standby| standby.cluster_id);
        let format = match (list_others(sites).await, seen.witness_error) {
            _ if rules.has_left => OtherSiteFormat::Absent,
            (Err(why), _) => OtherSiteFormat::Unknown(why.to_string()),
            // A standby whose record was deleted is known only at the witness.
            (Ok((others, _)), Some(why)) if others.is_empty() => OtherSiteFormat::Unknown(why),
            (Ok((others, formats)), _) => {
                let reported = reported.filter(|id| *id != cluster.status().cluster_id);
                format_of_standby(reported, &others, &formats, sites.replica().site().chain.id != 0)
            }
        };
        cluster.note_other_site_format(format);
    }

    /// A cluster that follows this one, if the archive is due to be asked and knows one.
    pub(super) async fn standby(&mut self, sites: &Sites) -> Option<u64> {
        if !self.for_standby.is_due(STANDBY_PAUSE_MAX) {
            return None;
        }
        // After a failure, which the archiver reports, the next listing follows when it is due.
        let (others, _formats) = list_others(sites).await.ok()?;
        others.first().map(|record| record.cluster_id)
    }
}

/// The records of the other clusters of the pair.
async fn list_others(sites: &Sites) -> Result<(Vec<SiteRecord>, Vec<FormatRecord>), ListError> {
    let own = identity(sites.cluster()).ok_or(ListError::NotMember)?;
    let home = chain_of(&sites.replica().site(), own).home;
    let listed = world::timeout(CHANGE_TIMEOUT, list_records(&sites.archive(home), home)).await;
    let listed = listed.map_err(|_elapsed| ListError::Timeout)?;
    let (mut records, formats) = listed.map_err(ListError::Archive)?;
    records.retain(|record| record.cluster_id != own.cluster_id);
    Ok((records, formats))
}

/// What the standby can follow. It is the one that has `reported` at the witness; else each of the
/// `others` may be, unless a later cluster has its name. A site that `has_taken_over` has one.
fn format_of_standby(
    reported: Option<u64>,
    others: &[SiteRecord],
    formats: &[FormatRecord],
    has_taken_over: bool,
) -> OtherSiteFormat {
    let of_cluster = |cluster_id| {
        let own = formats.iter().filter(|record| record.cluster_id == cluster_id);
        own.map(|record| record.format).max().unwrap_or(0)
    };
    let of_name = |site| {
        let namesakes = others.iter().filter(|record| record.site == site);
        namesakes.map(|record| of_cluster(record.cluster_id)).max().unwrap_or(0)
    };
    let format =
        reported.map(of_cluster).or_else(|| others.iter().map(|it| of_name(it.site)).min());
    format
        .or(has_taken_over.then_some(0))
        .map_or(OtherSiteFormat::Absent, OtherSiteFormat::Supports)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_waits_for_the_standby_and_not_for_one_that_was_replaced() {
        use OtherSiteFormat::{Absent, Supports};

        let record =
            |cluster_id, site| SiteRecord { home: 1, cluster_id, site, store: 0, is_paired: true };
        let formats = [FormatRecord { home: 1, cluster_id: 3, format: 5 }];
        for (reported, others, has_taken_over, format) in [
            (None, &[][..], false, Absent),
            (None, &[], true, Supports(0)),
            (Some(2), &[], false, Supports(0)),
            (None, &[record(2, 9)], false, Supports(0)),
            (None, &[record(2, 9), record(3, 9)], false, Supports(5)),
            (None, &[record(2, 8), record(3, 9)], false, Supports(0)),
            (Some(3), &[record(2, 8), record(3, 9)], true, Supports(5)),
        ] {
            assert_eq!(
                format_of_standby(reported, others, &formats, has_taken_over),
                format,
                "{others:?}"
            );
        }
    }
}
