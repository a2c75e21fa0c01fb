//! The pages of the runbook, embedded so that they are available when other systems are down.

use maud::{Markup, html};

use super::layout::document;

/// The pages by name, as Markdown.
const PAGES: [(&str, &str); 24] = [
    ("README.md", include_str!("../../../../docs/runbook/README.md")),
    ("archive-unreachable.md", include_str!("../../../../docs/runbook/archive-unreachable.md")),
    ("deleted-keys.md", include_str!("../../../../docs/runbook/deleted-keys.md")),
    ("escalation.md", include_str!("../../../../docs/runbook/escalation.md")),
    ("expired-credentials.md", include_str!("../../../../docs/runbook/expired-credentials.md")),
    ("failback.md", include_str!("../../../../docs/runbook/failback.md")),
    ("fenced-site.md", include_str!("../../../../docs/runbook/fenced-site.md")),
    ("forked-cluster.md", include_str!("../../../../docs/runbook/forked-cluster.md")),
    ("full-disk.md", include_str!("../../../../docs/runbook/full-disk.md")),
    ("leaked-token.md", include_str!("../../../../docs/runbook/leaked-token.md")),
    ("lost-node.md", include_str!("../../../../docs/runbook/lost-node.md")),
    ("lost-quorum.md", include_str!("../../../../docs/runbook/lost-quorum.md")),
    ("lost-root-password.md", include_str!("../../../../docs/runbook/lost-root-password.md")),
    ("lost-site.md", include_str!("../../../../docs/runbook/lost-site.md")),
    ("lost-witness.md", include_str!("../../../../docs/runbook/lost-witness.md")),
    ("restored-cluster.md", include_str!("../../../../docs/runbook/restored-cluster.md")),
    ("rolling-upgrade.md", include_str!("../../../../docs/runbook/rolling-upgrade.md")),
    ("rotating-authority.md", include_str!("../../../../docs/runbook/rotating-authority.md")),
    ("securing.md", include_str!("../../../../docs/runbook/securing.md")),
    ("separate-archives.md", include_str!("../../../../docs/runbook/separate-archives.md")),
    ("sites-without-archive.md", include_str!("../../../../docs/runbook/sites-without-archive.md")),
    ("slow-disk.md", include_str!("../../../../docs/runbook/slow-disk.md")),
    ("tuning.md", include_str!("../../../../docs/runbook/tuning.md")),
    ("wiped-node.md", include_str!("../../../../docs/runbook/wiped-node.md")),
];

/// Where the pages are in the repository, as the findings of the doctor name them.
const DIRECTORY: &str = "docs/runbook/";

/// The page called `name` as it is written, with links to the others.
pub(super) fn page(name: &str) -> Option<Markup> {
    let (name, text) = PAGES.iter().find(|(page, _text)| *page == name)?;
    let body = html! {
        header {
            a href="/" { "Mainstay" }
            nav { @for (other, _text) in PAGES { (link("", other)) } }
        }
        main { pre.page { (text) } }
    };
    Some(document(name, None, body))
}

/// A remedy of the doctor, with links to the pages that it names.
pub(super) fn remedy(remedy: &str) -> Markup {
    let mut parts = remedy.split(DIRECTORY);
    html! {
        (parts.next().unwrap_or_default())
        @for part in parts {
            @match PAGES.iter().find(|(page, _text)| part.starts_with(page)) {
                Some((page, _text)) => { (link("runbook: ", page)) (&part[page.len()..]) }
                None => { (DIRECTORY) (part) }
            }
        }
    }
}

fn link(prefix: &str, page: &str) -> Markup {
    html! { a href={ "/console/" (page) } { (prefix) (page.trim_end_matches(".md")) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_links_to_its_page_and_a_page_is_text() {
        let html = remedy("make <room>; docs/runbook/full-disk.md, or docs/runbook/none.md");
        assert_eq!(
            html.into_string(),
            "make &lt;room&gt;; <a href=\"/console/full-disk.md\">runbook: full-disk</a>, or \
             docs/runbook/none.md"
        );
        assert!(page("none.md").is_none());
        assert!(page("lost-node.md").is_some());
    }

    #[test]
    fn every_page_of_the_runbook_is_here() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/runbook");
        let found = std::fs::read_dir(directory).expect("there is a runbook").count();
        assert_eq!(found, PAGES.len());
    }
}
