//! The pages of the runbook, and those of the manual that advice names. They are embedded so that
//! they are available when other systems are down.

use maud::{Html, html};
use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag, TagEnd, html::push_html};

use crate::{
    format,
    layout::{Base, Page},
};

macro_rules! pages {
    ($directory:literal: $($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../../../docs/", $directory, $name))),)*]
    };
}

/// The pages by name, as Markdown.
const PAGES: &[(&str, &str)] = pages!["runbook/":
    "README.md",
    "archive-unreachable.md",
    "damaged-data.md",
    "deleted-keys.md",
    "escalation.md",
    "expired-credentials.md",
    "failing-link.md",
    "fenced-site.md",
    "forked-cluster.md",
    "full-disk.md",
    "leaked-token.md",
    "lost-node.md",
    "lost-quorum.md",
    "lost-root-password.md",
    "lost-site.md",
    "lost-witness.md",
    "lost-writes.md",
    "new-addresses.md",
    "restored-cluster.md",
    "rolling-upgrade.md",
    "rotating-authority.md",
    "securing.md",
    "sites-without-archive.md",
    "slow-disk.md",
    "tuning.md",
    "wiped-node.md",
];

/// The other pages, by their paths below `docs/`. An address has a dot in place of the slash.
const OTHER_PAGES: &[(&str, &str)] = pages!["":
    "guides/backup.md",
    "guides/encrypted-backups.md",
    "guides/membership.md",
    "guides/migration.md",
    "guides/operations.md",
    "guides/sharing.md",
    "guides/read-only.md",
    "guides/security.md",
    "guides/sites.md",
    "guides/users.md",
    "reference/configuration.md",
    "reference/etcd-compatibility.md",
    "reference/sites.md",
];

const INDEX: &str = "README.md";

/// Where the pages are in the repository, as the diagnosis names them.
const DIRECTORY: &str = "docs/runbook/";

/// The page called `name`.
pub(crate) fn page(name: &str) -> Option<Page> {
    let other = || OTHER_PAGES.iter().find(|(path, _text)| path.replace('/', ".") == name);
    let text = text(name).or_else(|| Some(other()?.1))?;
    let content = html! {
        @if name != INDEX { p.crumb { a href=(INDEX) { "‹ All pages of the runbook" } } }
        article.card.prose { (render(text)) }
    };
    Some(Page::new(INDEX, title(text), content))
}

/// A link to the page of the manual at `path`; only its name if it is not here.
pub(super) fn reference(path: &str, base: &Base) -> Html {
    let below = path.strip_prefix("docs/");
    if let Some((path, text)) = OTHER_PAGES.iter().find(|(other, _text)| Some(*other) == below) {
        return html! { a href=(base.to(&path.replace('/', "."))) { "Manual: " (title(text)) } };
    }
    match path.strip_prefix(DIRECTORY).and_then(|name| Some((name, text(name)?))) {
        Some((name, text)) => html! { a href=(base.to(name)) { "Runbook: " (title(text)) } },
        None => html! { span.quiet { "See " (path) } },
    }
}

/// The text of the page at an address, which may end with an anchor.
fn text(address: &str) -> Option<&'static str> {
    let name = address.split('#').next()?;
    PAGES.iter().find(|(page, _text)| *page == name).map(|(_page, text)| *text)
}

fn title(text: &str) -> &str {
    text.lines().next().unwrap_or_default().trim_start_matches("# ")
}

/// Markdown as HTML. Html in it stays text, and links remain only to pages that are here.
fn render(markdown: &str) -> Html {
    let is_index = text(INDEX) == Some(markdown);
    let (mut is_linked, mut file) = (false, None);
    let events =
        Parser::new_ext(markdown, Options::ENABLE_TABLES).filter_map(|event| match event {
            Event::Html(text) if text.starts_with("<!--") => None,
            // The console has no pictures of the manual, so their descriptions remain.
            Event::Start(Tag::Image { .. }) | Event::End(TagEnd::Image) => None,
            Event::Html(text) | Event::InlineHtml(text) => Some(Event::Text(text)),
            Event::Start(Tag::Link { ref dest_url, .. }) => {
                is_linked = dest_url.starts_with('#') || text(dest_url).is_some();
                file = Some(dest_url.clone());
                is_linked.then_some(event)
            }
            Event::End(TagEnd::Link) => {
                file = None;
                is_linked.then_some(event)
            }
            // A link that is labelled with its file gets the title, or the path in the repository.
            Event::Text(label) if file.is_some() && label.ends_with(".md") => {
                let path =
                    || file.as_ref().map_or(String::new(), |it| it.replacen("../", "docs/", 1));
                let name = |page| match is_index {
                    // The column beside it says what the title says.
                    true => format::label(&label.trim_end_matches(".md").replace('-', " ")),
                    false => title(page).to_owned(),
                };
                Some(Event::Text(text(&label).map_or_else(path, name).into()))
            }
            event => Some(event),
        });
    let mut html = String::new();
    push_html(&mut html, with_anchors(events.collect()).into_iter());
    Html::from_already_escaped(html)
}

/// Gives each section the anchor that it has in the manual, so that links to it work here too.
fn with_anchors(mut events: Vec<Event<'_>>) -> Vec<Event<'_>> {
    // In reverse order, the text of a heading comes before its start.
    let mut heading = String::new();
    for event in events.iter_mut().rev() {
        match event {
            Event::End(TagEnd::Heading(_)) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.insert_str(0, text),
            Event::Start(Tag::Heading { level, id, .. }) if *level != HeadingLevel::H1 => {
                let mut anchor = heading.to_lowercase().replace(' ', "-");
                anchor.retain(|it| it.is_alphanumeric() || "-_".contains(it));
                *id = Some(anchor.into());
            }
            _other => {}
        }
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markdown_becomes_html_with_links_only_to_pages_that_are_here() {
        let html =
            render("<b>x</b> [lost-site.md](lost-site.md), [a.md](../guides/a.md)").into_string();
        assert_eq!(
            html,
            "<p>&lt;b&gt;x&lt;/b&gt; <a href=\"lost-site.md\">The primary site is lost</a>, \
             docs/guides/a.md</p>\n"
        );
        for (name, text) in PAGES {
            let html = render(text).into_string();
            assert!(html.starts_with("<h1>"), "{name}");
            for source in ["|---", "```", "](", "style="] {
                assert!(!html.contains(source), "{name} has {source}");
            }
        }
    }

    #[test]
    fn every_link_to_a_section_finds_its_heading() {
        let mut links = 0;
        for (name, markdown) in PAGES {
            for rest in render(markdown).into_string().split("href=\"").skip(1) {
                let address = rest.split('"').next().unwrap_or_default();
                let Some((page, anchor)) = address.split_once('#') else { continue };
                let target = render(text(page).unwrap_or(markdown)).into_string();
                assert!(target.contains(&format!(" id=\"{anchor}\"")), "{name}: {address}");
                links += 1;
            }
        }
        assert!(links > 0);
        assert_eq!(render("[below](#act)").into_string(), "<p><a href=\"#act\">below</a></p>\n");
    }

    #[test]
    fn advice_links_to_its_page() {
        let link = |path| reference(path, &Base::of("/")).into_string();
        assert!(link("docs/runbook/lost-site.md").starts_with("<a href=\"console/lost-site.md\">"));
        assert!(link("docs/guides/sites.md").starts_with("<a href=\"console/guides.sites.md\">"));
        assert!(page("guides.sites.md").is_some());
        assert!(!link("docs/guides/unknown.md").contains("href"));
    }

    #[test]
    fn every_page_of_the_runbook_is_here() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/runbook");
        let found = std::fs::read_dir(directory).expect("there is a runbook").count();
        assert_eq!(found, PAGES.len());
    }
}
