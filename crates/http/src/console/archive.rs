//! What can be restored, and how long the last restore drill took.

use mainstay_api::{Backup, Drill};
use maud::{Markup, html};

use super::layout::ago;

/// Renders the archive as this node sees it, at `now_ms`.
pub(super) fn archive(backup: &Backup, drill: Option<&Drill>, now_ms: u64) -> Markup {
    let age = |time_ms| ago(now_ms, time_ms);
    let window = backup.oldest.as_ref().zip(backup.newest.as_ref());
    html! {
        section id="archive" {
            @if backup.archive.is_none() {
                h2 { "There is no archive" }
                p { "Deleted keys and a lost majority cannot be restored." }
            } @else {
                @if let Some((oldest, _newest)) = window {
                    h2 { "Any point of the last " (age(oldest.time_ms)) " can be restored" }
                } @else {
                    h2 { "Nothing can be restored yet" }
                }
                p {
                    @if let Some((_oldest, newest)) = window {
                        "The newest is " (age(newest.time_ms)) " old. "
                    }
                    @if let Some(trouble) = &backup.trouble { strong { (trouble) } " " }
                    @match drill {
                        None => "No restore was tried on this node.",
                        Some(Drill { error: Some(error), started_ms, .. }) => {
                            strong { "The last drill failed " (age(*started_ms)) " ago: " (error) }
                        }
                        Some(Drill { restore_ms, started_ms, .. }) => {
                            "The last drill took " (restore_ms.div_ceil(1_000)) " s, "
                            (age(*started_ms)) " ago."
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use mainstay_api::BackupPoint;

    use super::*;

    fn shown(backup: &Backup, drill: Option<&Drill>) -> String {
        archive(backup, drill, 1_000_000).into_string()
    }

    #[test]
    fn the_page_says_what_can_be_restored_and_how_the_last_drill_went() {
        let point = |time_ms| BackupPoint { time_ms, revision: None, sequence: 1, log_index: 1 };
        let backup = Backup {
            cluster_id: 1,
            archive: Some("file".to_owned()),
            archives: true,
            oldest: Some(point(400_000)),
            newest: Some(point(998_000)),
            ..Backup::default()
        };
        let drill = Drill { started_ms: 940_000, restore_ms: 2_100, ..Drill::default() };
        let text = shown(&backup, Some(&drill));
        assert!(text.contains("Any point of the last 10 min can be restored"), "{text}");
        assert!(
            text.contains("The newest is 2 s old. The last drill took 3 s, 60 s ago."),
            "{text}"
        );
        let failed = Drill { error: Some("<gone>".to_owned()), ..drill };
        assert!(shown(&backup, Some(&failed)).contains("ago: &lt;gone&gt;</strong>"));
        let none = Backup { archive: None, ..backup };
        assert!(shown(&none, None).contains("There is no archive"));
    }
}
