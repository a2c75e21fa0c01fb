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

/// The help, error messages, alert rules and comments send people to pages and sections of the manual.
#[test]
fn pages_and_sections_of_the_manual_that_other_files_refer_to_exist() {
    const PARTS: [&str; 6] = ["start", "programs", "operate", "runbook", "reference", "internals"];
    // These name pages that do not exist on purpose, or those of the last release.
    const LEFT_OUT: [&str; 2] =
        ["crates/console/src/pages/runbook.rs", "scripts/check-released-manual.sh"];
    let mut files: Vec<_> = sources().collect();
    files.extend(["deploy", "scripts"].into_iter().flat_map(|name| walk(&root().join(name))));
    files.extend(["Cargo.toml", "deny.toml"].map(|name| root().join(name)));
    files.retain(|file| file.is_file() && !LEFT_OUT.iter().any(|name| file.ends_with(name)));
    let mut checked = 0;
    for file in files {
        let bytes = std::fs::read(&file).expect("can be read");
        let text = String::from_utf8_lossy(&bytes).replace("\\n", " ");
        for word in text.split(|it: char| !it.is_ascii_alphanumeric() && !"/.#_-".contains(it)) {
            let Some((page, anchor)) = word.trim_end_matches('.').split_once(".md") else {
                continue;
            };
            // The rules of the diagnosis leave out `docs/`.
            let page = match page.split_once('/') {
                Some(("docs", below)) => below,
                Some((part, _name)) if PARTS.contains(&part) => page,
                _other => continue,
            };
            let page = root().join(format!("docs/{page}.md"));
            assert!(page.exists(), "{} refers to {word}, which is not there", relative(&file));
            assert!(
                anchor.is_empty() || anchors(&read(&page)).any(|it| anchor == format!("#{it}")),
                "{} refers to {word}, but the page has no such heading",
                relative(&file)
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
