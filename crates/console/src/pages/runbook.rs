//! The pages of the runbook, and those of the manual that it or an advice refers to. They are embedded
//! so that they are available when other systems are down.

use maud::{Html, html};
use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag, TagEnd, html::push_html};

use crate::layout::{Base, Page};

macro_rules! pages {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../../../../docs/", $path))),)*]
    };
}

/// The pages by their paths below `docs/`, as Markdown.
const PAGES: &[(&str, &str)] = pages![
    "operate/archive.md",
    "operate/etcd.md",
    "operate/members.md",
    "operate/monitoring.md",
    "operate/production.md",
    "operate/second-site.md",
    "operate/security.md",
    "operate/sharing.md",
    "reference/etcd.md",
    "reference/options.md",
    "runbook/README.md",
    "runbook/archive-unreachable.md",
    "runbook/certificates.md",
    "runbook/damaged-data.md",
    "runbook/deleted-keys.md",
    "runbook/escalation.md",
    "runbook/failing-link.md",
    "runbook/fenced-site.md",
    "runbook/flooding-client.md",
    "runbook/forked-cluster.md",
    "runbook/full-disk.md",
    "runbook/leaked-token.md",
    "runbook/lost-node.md",
    "runbook/lost-quorum.md",
    "runbook/lost-root-password.md",
    "runbook/lost-site.md",
    "runbook/lost-witness.md",
    "runbook/lost-writes.md",
    "runbook/new-addresses.md",
    "runbook/restored-cluster.md",
    "runbook/slow-disk.md",
    "start/cluster.md",
    "start/data.md",
    "start/disasters.md",
];

const INDEX: &str = "README.md";
const RUNBOOK: &str = "runbook/";

/// The page that the console has at `name`.
pub(crate) fn page(name: &str) -> Option<Page> {
    let (path, text) = PAGES.iter().find(|(path, _text)| address(path) == name)?;
    let content = html! {
        @if name != INDEX { p.crumb { a href=(INDEX) { "‹ All pages of the runbook" } } }
        article.card.prose { (render(path, text)) }
    };
    Some(Page::new(INDEX, title(text), content))
}

/// A link to `reference`, such as `docs/runbook/lost-node.md#act`; only its name if it is not here.
pub(super) fn reference(reference: &str, base: &Base) -> Html {
    let path = reference.strip_prefix("docs/").unwrap_or_default();
    let part = if path.starts_with(RUNBOOK) { "Runbook: " } else { "Manual: " };
    match text(path) {
        Some(text) => html! { a href=(base.to(&address(path))) { (part) (title(text)) } },
        None => html! { span.quiet { "See " (reference) } },
    }
}

/// Where the console has the page at `path`. All pages are in one directory, so a slash becomes a dot.
fn address(path: &str) -> String {
    path.trim_start_matches(RUNBOOK).replace('/', ".")
}

/// The text of the page at `path`, which may end with an anchor.
fn text(path: &str) -> Option<&'static str> {
    let file = path.split('#').next()?;
    PAGES.iter().find(|(page, _text)| *page == file).map(|(_page, text)| *text)
}

fn title(text: &str) -> &str {
    text.lines().next().unwrap_or_default().trim_start_matches("# ")
}

/// Where a link on the page at `path` leads in the console; `None` if that page is not here.
fn destination(path: &str, link: &str) -> Option<String> {
    if link.starts_with('#') {
        return Some(link.to_owned());
    }
    let target = match link.strip_prefix("../") {
        Some(elsewhere) => elsewhere.to_owned(),
        None => format!("{}/{link}", path.split_once('/')?.0),
    };
    text(&target).map(|_text| address(&target))
}

/// The page at `path` as HTML. HTML in it stays text, and links remain only to pages that are here.
fn render(path: &str, markdown: &str) -> Html {
    let mut is_linked = false;
    let events =
        Parser::new_ext(markdown, Options::ENABLE_TABLES).filter_map(|event| match event {
            Event::Html(text) if text.starts_with("<!--") => None,
            // The console has no pictures of the manual, so their descriptions remain.
            Event::Start(Tag::Image { .. }) | Event::End(TagEnd::Image) => None,
            Event::Html(text) | Event::InlineHtml(text) => Some(Event::Text(text)),
            Event::Start(Tag::Link { link_type, dest_url, title, id }) => {
                let found = destination(path, &dest_url);
                is_linked = found.is_some();
                Some(Event::Start(Tag::Link { link_type, dest_url: found?.into(), title, id }))
            }
            Event::End(TagEnd::Link) => is_linked.then_some(event),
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
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn markdown_becomes_html_with_links_only_to_pages_that_are_here() {
        let markdown =
            "<b>x</b> [a](lost-site.md), [b](../start/data.md#reads), [c](../start/c.md)";
        assert_eq!(
            render("runbook/README.md", markdown).into_string(),
            "<p>&lt;b&gt;x&lt;/b&gt; <a href=\"lost-site.md\">a</a>, \
             <a href=\"start.data.md#reads\">b</a>, c</p>\n"
        );
        for (path, text) in PAGES {
            let html = render(path, text).into_string();
            assert!(html.starts_with("<h1>"), "{path}");
            for source in ["|---", "```", "](", "style="] {
                assert!(!html.contains(source), "{path} has {source}");
            }
        }
    }

    #[test]
    fn every_link_to_a_section_finds_its_heading() {
        let rendered: BTreeMap<_, _> = PAGES
            .iter()
            .map(|(path, text)| (address(path), render(path, text).into_string()))
            .collect();
        let mut links = 0;
        for (name, html) in &rendered {
            for rest in html.split("href=\"").skip(1) {
                let link = rest.split('"').next().unwrap_or_default();
                let Some((page, anchor)) = link.split_once('#') else { continue };
                let target = if page.is_empty() { html } else { &rendered[page] };
                assert!(target.contains(&format!(" id=\"{anchor}\"")), "{name}: {link}");
                links += 1;
            }
        }
        assert!(links > 0);
    }

    #[test]
    fn advice_links_to_its_page() {
        let link = |path| reference(path, &Base::of("/")).into_string();
        assert!(link("docs/runbook/lost-site.md").starts_with("<a href=\"console/lost-site.md\">"));
        let section = link("docs/operate/members.md#read-only-mode");
        assert!(section.starts_with("<a href=\"console/operate.members.md#read-only-mode\">"));
        assert!(page("operate.members.md").is_some());
        assert!(!link("docs/operate/unknown.md").contains("href"));
    }

    #[test]
    fn every_page_of_the_runbook_is_here() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/runbook");
        let found = std::fs::read_dir(directory).expect("there is a runbook").count();
        assert_eq!(found, PAGES.iter().filter(|(path, _text)| path.starts_with(RUNBOOK)).count());
    }
}
