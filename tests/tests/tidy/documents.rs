//! Checks the titles of the documents, and the references to them.
//!
//! `scripts/manual.sh` checks the anchors of links between documents, on the rendered site.

use std::path::PathBuf;

use super::{read, relative, root, sources, walk};

#[test]
fn links_in_the_documents_lead_somewhere() {
    for document in documents() {
        let text = read(&document);
        let directory = document.parent().expect("a file is in a directory");
        for target in links(&text) {
            let path = target.split('#').next().unwrap_or_default();
            if path.is_empty() || path.contains("://") || path.starts_with("mailto:") {
                continue;
            }
            assert!(
                directory.join(path).exists(),
                "{} links to {target}, which is not there",
                relative(&document)
            );
        }
    }
}

#[test]
fn documents_have_one_title() {
    for document in documents() {
        let mut fenced = false;
        let mut titles = 0;
        for line in read(&document).lines() {
            if line.starts_with("```") {
                fenced = !fenced;
            }
            titles += usize::from(!fenced && line.starts_with("# "));
        }
        assert_eq!(titles, 1, "{} has {titles} titles", relative(&document));
    }
}

/// The help and the error messages send people to sections of the manual.
#[test]
fn sections_of_the_manual_that_the_code_refers_to_exist() {
    let mut checked = 0;
    for source in sources() {
        let text = read(&source);
        let words = text.split(|it: char| !it.is_ascii_alphanumeric() && !"/.#_-".contains(it));
        for reference in words.filter(|word| word.starts_with("docs/")) {
            let Some((page, anchor)) = reference.trim_end_matches('.').split_once(".md#") else {
                continue;
            };
            assert!(
                anchors(&read(&root().join(format!("{page}.md")))).any(|it| it == anchor),
                "{} refers to {reference}, but the page has no such heading",
                relative(&source)
            );
            checked += 1;
        }
    }
    assert!(checked > 0, "no references were found");
}

/// The anchors of a page's headings, as GitHub and mdBook write them.
fn anchors(text: &str) -> impl Iterator<Item = String> {
    text.lines().filter(|line| line.starts_with('#')).map(|line| {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.chars().filter(|it| it.is_alphanumeric() || "-_".contains(*it)).collect()
    })
}

fn documents() -> Vec<PathBuf> {
    let mut found: Vec<_> = walk(&root().join("docs"));
    found.extend(["README.md", "CHANGELOG.md", "CONTRIBUTING.md"].map(|name| root().join(name)));
    found.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    found
}

/// The targets of Markdown links outside code blocks.
fn links(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut fenced = false;
    for line in text.lines() {
        if line.starts_with("```") {
            fenced = !fenced;
        }
        if fenced {
            continue;
        }
        let mut rest = line;
        while let Some(at) = rest.find("](") {
            rest = &rest[at + 2..];
            let Some(end) = rest.find(')') else { break };
            found.push(rest[..end].to_owned());
            rest = &rest[end..];
        }
    }
    found
}
