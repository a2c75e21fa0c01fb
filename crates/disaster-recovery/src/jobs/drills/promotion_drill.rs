//! The promotion drill of a standby. It is the standby's restore drill, which makes a cluster of the
//! newest point in isolation, with the result recorded in the history of the site.

use mainstay_api::Drill;
use mainstay_kv::{SiteEvent, SiteEventKind, SiteRole};

use crate::Sites;

/// Records a restore of the newest point as a promotion drill, if this is a standby. `lag_ms` is its
/// lag when the drill began.
pub(super) async fn record_promotion(sites: &Sites, drill: &Drill, lag_ms: Option<u64>) {
    if sites.replica().site().role != SiteRole::Standby {
        return;
    }
    let event = match &drill.error {
        Some(error) => sites.event(SiteEventKind::DrillMissed, error.clone()),
        None => SiteEvent {
            revision: drill.revision,
            rto_ms: Some(drill.restore_ms),
            rpo_ms: lag_ms,
            ..sites.event(
                SiteEventKind::PromotionDrill,
                "made a cluster of an isolated copy".to_owned(),
            )
        },
    };
    sites.record(event).await;
}
