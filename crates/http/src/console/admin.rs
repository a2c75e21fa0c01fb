//! The page with the administrative commands: plain forms, without a script.
//!
//! `GET` with a command shows its dry run, and `POST` to the same address carries it out, if the
//! option `console_access` allows that. A form of another site is refused by its `Origin` before it
//! arrives here.

use std::sync::Arc;

use axum::{Extension, response::Response};
use http::{Method, StatusCode};
use mainstay_consensus::MemberStatus;
use mainstay_service::{Access, Authorized, RequestContext};
use maud::{Markup, html};

use super::{
    HTML,
    command::{Command, CommandQuery},
    layout::{document, header},
    respond,
};
use crate::{
    console::Console,
    extract::{Context, Query},
    problem::Problem,
};

/// `GET` and `POST /console/admin`.
pub(super) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
    method: Method,
    Query(query): Query<CommandQuery>,
) -> Result<Response, Problem> {
    let node = &console.node;
    let authorized = node.service.authorize(&context, "console_admin", Access::Administer).await?;
    let is_confirmed = method == Method::POST && !context.dry_run;
    if is_confirmed && !console.administers {
        let detail = "this console only reads, and nothing was done; use the command line, or start \
            the node with --console-access administer";
        return Err(Problem::new(StatusCode::FORBIDDEN, "not_permitted", "Not permitted", detail));
    }
    let outcome = match query.command()? {
        Some(command) if is_confirmed => {
            match command.run(&node.service, &authorized, &context).await {
                Ok(effect) => verdict("ok", "Done", effect),
                Err(why) => verdict("fail", "The command failed", why),
            }
        }
        Some(command) => dry_run(&console, &authorized, command, &context).await,
        None => Markup::default(),
    };
    let body = html! { (header("/console/admin")) main { (outcome) (forms(&authorized)) } };
    Ok(respond(HTML, document("Administration – Mainstay", None, body).into_string()))
}

async fn dry_run(
    console: &Console,
    authorized: &Authorized<'_>,
    command: Command,
    context: &RequestContext,
) -> Markup {
    let effect = match command.dry_run(&console.node.service, authorized, context).await {
        Ok(effect) => effect,
        Err(why) => return verdict("fail", "This would be refused", why),
    };
    html! {
        (verdict("warn", "Dry run: nothing was changed", effect))
        @if console.administers {
            form method="post" { button id="confirm" { "Carry it out" } }
            p { "The same in a shell:" }
        } @else {
            h2 { "This console only reads" }
            p { "The option " code { "console_access" } " changes that. In a shell:" }
        }
        pre { "mainstay " (command.words()) }
    }
}

fn verdict(class: &str, title: &str, sentence: impl std::fmt::Display) -> Markup {
    html! { section id="verdict" class=(class) { h1 { (title) } p { (sentence) "." } } }
}

fn forms(authorized: &Authorized<'_>) -> Markup {
    let status = authorized.consensus().status();
    let mut members: Vec<&MemberStatus> = status.members.values().collect();
    members.sort_by_key(|member| &member.record.name);
    let (mut followers, learners): (Vec<&MemberStatus>, Vec<_>) =
        members.iter().partition(|member| member.voter);
    followers.retain(|member| Some(member.id) != status.leader);
    let (revision, is_on) =
        authorized.store(|store| (store.revision(), store.settings().read_only));
    html! {
        h2 { "Members" }
        (member_form("leader", "Hand leadership to", &followers))
        (member_form("promote", "Give a vote to", &learners))
        (member_form("remove", "Remove for good", &members))
        h2 { "Store" }
        (form("compact", "Drop history below revision", html! {
            input id="compact" name="compact" inputmode="numeric" pattern="[0-9]+" required
                value=(revision);
        }))
        (form("read_only", "Switch read-only mode", html! {
            select id="read_only" name="read_only" {
                option value=(!is_on) { @if is_on { "off" } @else { "on" } }
            }
        }))
    }
}

/// A form that chooses one of `members`; nothing if there are none.
fn member_form(name: &str, label: &str, members: &[&MemberStatus]) -> Markup {
    if members.is_empty() {
        return Markup::default();
    }
    let field = html! {
        select id=(name) name=(name) {
            @for member in members {
                option value=(member.id) { (member.record.name) @if !member.healthy { " (silent)" } }
            }
        }
    };
    form(name, label, field)
}

/// A form with one field, whose id is `name`.
fn form(name: &str, label: &str, field: Markup) -> Markup {
    html! { form.command { label for=(name) { (label) } (field) button { "Dry run" } } }
}
