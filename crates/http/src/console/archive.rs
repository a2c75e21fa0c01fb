//! What can be restored, and how long the last restore drill took.

use mainstay_api::{Backup, Drill};

use super::{html::Html, overview::ago};

/// Renders the archive as this node sees it, at `now_ms`.
pub(super) fn archive(html: &mut Html, backup: &Backup, drill: Option<&Drill>, now_ms: u64) {
    html.raw("<section id=\"archive\"><h2>");
    if backup.archive.is_none() {
        html.raw("There is no archive</h2><p>Deleted keys and a lost majority cannot be restored.");
        html.raw("</p></section>\n");
        return;
    }
    match (&backup.oldest, &backup.newest) {
        (Some(oldest), Some(newest)) => {
            html.raw("Any point of the last ").text(ago(now_ms, oldest.time_ms));
            html.raw(" can be restored</h2><p>The newest is ").text(ago(now_ms, newest.time_ms));
            html.raw(" old.");
        }
        _nothing => {
            html.raw("Nothing can be restored yet</h2><p>");
        }
    }
    if let Some(trouble) = &backup.trouble {
        html.raw(" <strong>").text(trouble).raw("</strong>");
    }
    match drill {
        None => html.raw(" No restore was tried on this node."),
        Some(Drill { error: Some(error), started_ms, .. }) => {
            html.raw(" <strong>The last drill failed ").text(ago(now_ms, *started_ms));
            html.raw(" ago: ").text(error).raw("</strong>")
        }
        Some(drill) => {
            html.raw(" The last drill took ").text(drill.restore_ms.div_ceil(1_000));
            html.raw(" s, ").text(ago(now_ms, drill.started_ms)).raw(" ago.")
        }
    };
    html.raw("</p></section>\n");
}

#[cfg(test)]
mod tests {
    use mainstay_api::BackupPoint;

    use super::*;

    fn shown(backup: &Backup, drill: Option<&Drill>) -> String {
        let mut html = Html::default();
        archive(&mut html, backup, drill, 1_000_000);
        String::from_utf8(html.finish().to_vec()).expect("is text")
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
