//! The page for keys. Its script fills it through the native API, with the rights of its user.

use maud::{Markup, html};

use super::layout::{document, header};

pub(super) fn page() -> Markup {
    let body = html! {
        (header("/console/keys"))
        noscript {
            p { "This page needs scripts. " code { "mainstay get '' --prefix" } " lists all keys." }
        }
        main {
            form id="search" {
                label for="prefix" { "Keys that begin with" } " "
                input id="prefix" type="search" autocomplete="off" autocapitalize="off"
                    spellcheck="false"; " "
                button { "Show" } " "
                label { input id="live" type="checkbox"; " follow changes" }
            }
            div.keys {
                section aria-labelledby="found" {
                    h2 id="found" { "Keys" }
                    ul id="list" {}
                    button id="more" hidden { "More" }
                }
                section aria-labelledby="chosen" {
                    h2 id="chosen" { "Choose a key" }
                    div id="detail" {}
                    div id="followed" hidden { h2 { "Changes" } ol id="changes" role="log" {} }
                }
            }
        }
    };
    document("Keys – Mainstay", Some("keys.js"), body)
}
