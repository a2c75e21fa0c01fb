//! The role of the site, its standby or primary, and what last happened to it.

use mainstay_api::SiteStatus;

use super::{html::Html, overview::ago};

/// Renders the site at `now_ms`; nothing if there is no sign of a second site.
pub(super) fn site(html: &mut Html, status: &SiteStatus, now_ms: u64) {
    if status.open && status.permit_ms.is_none() && status.history.is_empty() {
        return;
    }
    html.raw("<section id=\"site\"><h2>This site is ").text(status.role.replace('_', " "));
    html.raw(" in epoch ").text(status.epoch).raw("</h2><p>Automatic failover: ");
    html.text(&status.failover).raw(".");
    if let Some(other) = &status.other {
        html.raw(" The other site, at ").text(&other.endpoint).raw(", reported revision ");
        html.text(other.revision).raw("; this node has ").text(status.revision).raw(".");
    }
    if let Some(last) = status.history.last() {
        html.raw(" ").text(ago(now_ms, last.time_ms)).raw(" ago: ").text(&last.detail).raw(".");
    }
    for alarm in &status.alarms {
        html.raw("</p><p><strong>").text(alarm).raw("</strong>");
    }
    html.raw("</p></section>\n");
}
