//! The role of the site, its standby or primary, and what last happened to it.

use mainstay_api::SiteStatus;
use maud::{Markup, html};

use super::layout::ago;

/// Renders the site at `now_ms`; nothing if there is no sign of a second site.
pub(super) fn site(status: &SiteStatus, now_ms: u64) -> Markup {
    if status.open && status.permit_ms.is_none() && status.history.is_empty() {
        return Markup::default();
    }
    html! {
        section id="site" {
            h2 { "This site is " (status.role.replace('_', " ")) " in epoch " (status.epoch) }
            p {
                "Automatic failover: " (status.failover) "."
                @if let Some(other) = &status.other {
                    " The other site, at " (other.endpoint) ", reported revision " (other.revision)
                    "; this node has " (status.revision) "."
                }
                @if let Some(last) = status.history.last() {
                    " " (ago(now_ms, last.time_ms)) " ago: " (last.detail) "."
                }
            }
            @for alarm in &status.alarms { p { strong { (alarm) } } }
        }
    }
}
