//! The document around the content of a page: navigation, cluster and user. maud checks the markup
//! when it compiles, and escapes every value that is inserted.

use axum::{
    Extension,
    response::{IntoResponse, Response},
};
use maud::{DOCTYPE, Html, html};

use super::widgets::icon;

/// The entries of the navigation: address, name and icon.
const NAVIGATION: [(&str, &str, &str); 10] = [
    ("overview", "Overview", "M2 10h4l2.5-6 3 12 2.5-6h4"),
    ("members", "Members", "M3 3.5h14v5H3zM3 11.5h14v5H3zM6 6h.1M6 14h.1"),
    ("keys", "Keys", "M4 3v12h5M4 7h5M12 7h5M12 15h5"),
    ("leases", "Leases and locks", "M4.5 9h11v8h-11zM7 9V6a3 3 0 0 1 6 0v3"),
    ("usage", "Usage", "M4 17v-6M10 17V3M16 17V8"),
    ("recovery", "Recovery", "M3.3 12a7 7 0 1 0 .6-5.5M3.5 3v4h4M10 6.5V10l2.5 1.5"),
    ("events", "Events", "M3.5 5h.1M3.5 10h.1M3.5 15h.1M7 5h10M7 10h10M7 15h7"),
    ("users", "Users", "M10 9.5a3.2 3.2 0 1 0-.1 0zM3.5 17c1-6 12-6 13 0"),
    ("admin", "Administration", "M3 6h14M3 14h14M7 3.5v5M13 11.5v5"),
    (
        "README.md",
        "Runbook",
        "M10 5.5C8 4 5 4 3 4v11c2 0 5 0 7 1.5 2-1.5 5-1.5 7-1.5V4c-2 0-5 0-7 1.5v11",
    ),
];

/// The content of a page. As a response it is empty until `frame` has put the document around it.
#[derive(Clone)]
pub(super) struct Page {
    /// The address of its entry in the navigation; empty for none.
    section: &'static str,
    title: String,
    content: Html,
    /// The pause between two refreshes.
    refresh_ms: Option<u32>,
    /// A file of the console that only this page needs.
    script: Option<&'static str>,
}

impl Page {
    pub(super) fn new(section: &'static str, title: impl Into<String>, content: Html) -> Self {
        Self { section, title: title.into(), content, refresh_ms: None, script: None }
    }

    pub(super) fn refreshed(self, refresh_ms: impl Into<Option<u32>>) -> Self {
        Self { refresh_ms: refresh_ms.into(), ..self }
    }

    pub(super) fn with_script(self, script: &'static str) -> Self {
        Self { script: Some(script), ..self }
    }
}

impl IntoResponse for Page {
    fn into_response(self) -> Response {
        Extension(self).into_response()
    }
}

/// The way from the address of a page to the directory of the console, such as `console/`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Base(pub(super) String);

impl Base {
    pub(super) fn of(path: &str) -> Self {
        match path.strip_prefix("/console/") {
            Some(file) if !file.contains('/') => Self::default(),
            _ => Self("../".repeat(path.matches('/').count().saturating_sub(1)) + "console/"),
        }
    }

    /// The relative address of a page or file.
    pub(super) fn to(&self, address: &str) -> String {
        format!("{}{address}", self.0)
    }
}

/// Who is looking at which cluster.
#[derive(Debug, Default)]
pub(super) struct Viewer {
    pub(super) cluster: String,
    /// The site and the node that serves the page; empty before the login.
    pub(super) place: String,
    pub(super) login: Login,
    /// The addresses in the navigation that this user may not open.
    pub(super) forbidden: Vec<&'static str>,
}

/// How the reader is logged in.
#[derive(Debug, Default)]
pub(super) enum Login {
    /// Nothing is said about it.
    #[default]
    Unknown,
    AuthenticationOff,
    LoggedOut,
    /// By a certificate or a header, which the console cannot take back.
    Fixed(String),
    /// Through the form.
    Cookie(String),
}

/// The whole document.
pub(super) fn document(page: &Page, base: &Base, viewer: &Viewer) -> Html {
    let title = [&page.title, &viewer.cluster, "Mainstay"].into_iter().filter(|it| !it.is_empty());
    html! {
        (DOCTYPE)
        html lang="en" {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width, initial-scale=1";
            title { (title.collect::<Vec<&str>>().join(" – ")) }
            link rel="icon" href=(base.to("icon.svg"));
            link rel="stylesheet" href=(base.to("console.css"));
            @for script in ["console.js"].into_iter().chain(page.script) {
                script type="module" src=(base.to(script)) {}
            }
            body {
                a.skip href="#content" { "Skip to the content" }
                div.side {
                    a.brand href=(base.to("overview")) {
                        (icon("M10 2v15M10 2L3 13M10 2l7 11M3 13h14M6 17h8")) "Mainstay"
                    }
                    (navigation(page.section, base, viewer))
                }
                (top(page, base, viewer))
                div id="connection" role="alert" {}
                main id="content" tabindex="-1" data-refresh=[page.refresh_ms]
                    data-probe=(base.to("../livez")) {
                    (page.content)
                }
            }
        }
    }
}

fn navigation(current: &str, base: &Base, viewer: &Viewer) -> Html {
    let entries =
        NAVIGATION.into_iter().filter(|(address, ..)| !viewer.forbidden.contains(address));
    html! {
        nav aria-label="Pages" {
            @for (address, name, path) in entries {
                a href=(base.to(address)) aria-current=[(address == current).then_some("page")] {
                    (icon(path)) (name)
                }
            }
        }
    }
}

fn top(page: &Page, base: &Base, viewer: &Viewer) -> Html {
    html! {
        header.top {
            p { strong id="cluster" { (viewer.cluster) } " " span.quiet { (viewer.place) } }
            @if page.refresh_ms.is_some() {
                button id="live" hidden title="Pause or resume the updates of this page" { "Live" }
                noscript { span.quiet { "Reload for news" } }
            }
            div id="user" {
                @match &viewer.login {
                    Login::Unknown => {}
                    Login::AuthenticationOff => {
                        a.quiet href=(base.to("users")) { "Authentication is off" }
                    }
                    Login::LoggedOut => a href=(base.to("login")) { "Log in" },
                    Login::Fixed(user) => strong { (user) },
                    Login::Cookie(user) => {
                        strong { (user) }
                        form method="post" action=(base.to("logout")) { button { "Log out" } }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_lead_to_the_console_from_any_depth() {
        let bases = ["/", "/console/keys", "/a", "/a/b/c", "/console/a/b"].map(|it| Base::of(it).0);
        assert_eq!(bases, ["console/", "", "console/", "../../console/", "../../console/"]);
    }
}
