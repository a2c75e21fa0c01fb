//! The page of users and roles. The role `root` sees all of them, any other user itself.

use std::sync::Arc;

use axum::Extension;
use mainstay_client::diagnosis::Severity;
use mainstay_http::{Context, ErrorResponse};
use mainstay_kv::{
    KeyRange, RangeEnd,
    auth::{Permission, User},
};
use mainstay_service::Access;
use maud::{Html, html};

use crate::{
    Console,
    format::{counted, legible},
    layout::Page,
    widgets::{badge, card, empty, encoded, heading, key_link, note, table},
};

/// The most users and the most roles that are listed.
const ROWS_MAX: usize = 100;

/// The roles of users, or the permissions of roles, that all rows of a table share.
const ITEMS_MAX: usize = 400;

/// `GET /console/users`.
pub(crate) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
) -> Result<Page, ErrorResponse> {
    let authorized = console.authorize(&context).await?;
    // The users are replicated data, which a node that is cut off must not show for ever.
    authorized.freshness()?;
    let auth = authorized.store(|store| Arc::clone(store.auth()));
    let users: Vec<_> = auth.users().filter(|(it, _)| authorized.may(Access::User(it))).collect();
    let roles: Vec<_> = auth.roles().filter(|(it, _)| authorized.may(Access::Role(it))).collect();
    let summary = match authorized.may(Access::Administer) {
        true => "Who may do what.",
        false => "What you may do. The role root sees all users.",
    };
    let (user_count, role_count) = (total(users.len(), "user"), total(roles.len(), "role"));
    let content = html! {
        (heading("Users", summary))
        @if !auth.is_enabled() {
            (note(Severity::Notice, html! {
                strong { "Authentication is off. " } "Whoever reaches a node may do everything. "
                a href="operate.security.md#users-and-roles" { "How to turn it on" }
            }))
        }
        (card("users", "Users", user_count, match users.is_empty() {
            true => empty(html! { "There are none. " code { "mainstay user add NAME" } " adds one." }),
            false => table(["Name", "Roles", "Logs in with"], rows(&users, user)),
        }))
        (card("roles", "Roles", role_count, match roles.is_empty() {
            true => empty(html! { "There are none. " code { "mainstay role add NAME" } " adds one." }),
            false => table(["Name", "Permissions"], rows(&roles, role)),
        }))
    };
    Ok(Page::new("users", "Users", content))
}

/// The keys of a permission, with a link to them where the page for keys can show them.
pub(super) fn range(range: &KeyRange) -> Html {
    let text = |key: &[u8]| legible(key, 120);
    html! {
        @match &range.end {
            RangeEnd::Single => { "the key " (key_link(&range.start, 0)) }
            RangeEnd::Unbounded if range.start.is_empty() => a href="keys" { "all keys" },
            _ if *range == KeyRange::prefix(range.start.clone()) => {
                @let address = encoded(&range.start).map(|prefix| format!("keys?prefix={prefix}"));
                "the prefix " a.key href=[address] { (text(&range.start)) }
            }
            RangeEnd::Before(end) => {
                "from " span.key { (text(&range.start)) } " to before " span.key { (text(end)) }
            }
            RangeEnd::Unbounded => { "all keys from " span.key { (text(&range.start)) } }
        }
    }
}

fn total(count: usize, noun: &str) -> String {
    let shown = if count > ROWS_MAX { format!("the first {ROWS_MAX} of ") } else { String::new() };
    shown + &counted(count as u64, noun)
}

/// The first rows; `row` gets the number of items that it may list.
fn rows<T, R>(all: &[T], row: fn(&T, usize) -> R) -> Vec<R> {
    let shown = &all[..all.len().min(ROWS_MAX)];
    shown.iter().map(|one| row(one, ITEMS_MAX / shown.len())).collect()
}

fn more(count: usize, limit: usize) -> Html {
    html! { @if count > limit { small { "and " (count - limit) " more" } } }
}

fn user((name, user): &(&str, &User), limit: usize) -> [Html; 3] {
    [
        html! { (name) },
        html! {
            @for role in user.roles().take(limit) { (badge(None, role)) " " }
            @if user.roles().next().is_none() { span.quiet { "none" } }
            (more(user.roles().count(), limit))
        },
        html! { @if user.password().is_some_and(|hash| !hash.is_empty()) { "password or certificate" } @else { "certificate" } },
    ]
}

fn role((name, permissions): &(&str, &[Permission]), limit: usize) -> [Html; 2] {
    let permissions = html! {
        @if *name == "root" { "everything" }
        @else if permissions.is_empty() { span.quiet { "none" } }
        @for Permission { range: keys, access } in permissions.iter().take(limit) {
            div {
                @match (access.reads(), access.writes()) {
                    (true, true) => "read and write ",
                    (true, false) => "read ",
                    (false, _) => "write ",
                }
                (range(keys))
            }
        }
        (more(permissions.len(), limit))
    };
    [html! { (name) }, permissions]
}
