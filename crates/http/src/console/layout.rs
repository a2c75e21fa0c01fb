//! What all pages of the console share. maud checks the markup when it compiles, and escapes every
//! value that is inserted.

use maud::{DOCTYPE, Markup, html};

/// The pages of the navigation: address and name.
const PAGES: [(&str, &str); 4] = [
    ("/console/keys", "Keys"),
    ("/console/admin", "Administration"),
    ("/console/README.md", "Runbook"),
    ("/metrics", "Metrics"),
];

/// A document with the file `script` of the console.
pub(super) fn document(title: &str, script: Option<&str>, body: Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width";
            link rel="icon" href="/console/icon.svg";
            link rel="stylesheet" href="/console/console.css";
            @if let Some(script) = script {
                script type="module" src={ "/console/" (script) } {}
            }
            title { (title) }
            body { (body) }
        }
    }
}

/// The header of the page at the address `current`. Scripts report a lost connection in it.
pub(super) fn header(current: &str) -> Markup {
    let mark = |address| (address == current).then_some("page");
    html! {
        header {
            a href="/" aria-current=[mark("/")] { "Mainstay" }
            nav {
                @for (address, name) in PAGES {
                    a href=(address) aria-current=[mark(address)] { (name) }
                }
            }
            p id="connection" role="status" {}
        }
    }
}

/// A table that scrolls sideways on a narrow screen.
pub(super) fn table(id: Option<&str>, columns: &[&str], rows: Markup) -> Markup {
    html! {
        div.wide tabindex="0" {
            table id=[id] {
                thead { tr { @for column in columns { th { (column) } } } }
                tbody { (rows) }
            }
        }
    }
}

/// The time since `at_ms`, in the unit that people would use.
pub(super) fn ago(now_ms: u64, at_ms: u64) -> String {
    match now_ms.saturating_sub(at_ms) / 1_000 {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
