//! Checks in every run with users that a change of users or roles affects only those who lose a
//! right by it.
//!
//! The clients work as `root`, which never loses one, while another user gets and loses a permission
//! again and again. The rule looks into the nodes, because a node checks a refused write again, and
//! its client would only notice after many refusals in a row.

use mainstay_kv::{REVOCATIONS_FORMAT, auth::ROOT};
use mainstay_world::NodeEvent;

use crate::{checkers::Rule, cluster::Cluster, simulated::buggify_hook::NodeReportedEvent};

impl Cluster {
    pub(super) fn check_permissions(&mut self, node: u32, notes: &[NodeReportedEvent]) {
        for note in notes {
            if let NodeEvent::CheckOutdated { user, format } = &note.event
                && user == ROOT
                && *format >= REVOCATIONS_FORMAT
            {
                let what = "a write of root was refused for a change that took no right from root";
                self.violate(node, Rule::OthersUnaffected, what.to_owned());
            }
        }
    }
}
