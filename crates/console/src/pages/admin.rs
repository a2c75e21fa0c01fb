//! The page with the administrative commands: plain forms, without a script.
//!
//! `GET` with a command shows its dry run, and `POST` to the same address carries it out, if the
//! option `console_access` allows that. A form of another site is refused by its `Origin` before it
//! arrives here.

mod command;

use std::sync::Arc;

use axum::Extension;
use http::{Method, StatusCode};
use mainstay_api::ErrorCode;
use mainstay_client::diagnosis::Severity;
use mainstay_consensus::MemberStatus;
use mainstay_http::{Context, Problem, Query};
use mainstay_service::{Access, Authorized, RequestContext};
use maud::{Html, html};

use self::command::{Command, CommandQuery};
use super::needing;
use crate::{
    Console,
    format::sentence,
    layout::Page,
    widgets::{card, heading, note, sign},
};

/// `GET` and `POST /console/admin`.
pub(crate) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Context(context): Context,
    method: Method,
    Query(query): Query<CommandQuery>,
) -> Result<Page, Problem> {
    let node = &console.node;
    console.authorize(&context).await?;
    let authorized = node.service.authorize(&context, "console_admin", Access::Administer).await;
    let authorized = authorized.map_err(|error| needing(error, "the role root"))?;
    let is_confirmed = method == Method::POST && !context.dry_run;
    if is_confirmed && !console.administers {
        let detail = "this console only reads, and nothing was done; use the command line, or start \
            the node with --console-access administer";
        return Err(Problem::new(
            StatusCode::FORBIDDEN,
            ErrorCode::NotPermitted,
            "Not permitted",
            detail,
        ));
    }
    let outcome = match query.command()? {
        Some(command) if is_confirmed => match command.run(node, &authorized, &context).await {
            Ok(effect) => verdict(Severity::Ok, "Done", effect, html! {}),
            Err(why) => verdict(Severity::Critical, "The command failed", why, html! {}),
        },
        Some(command) => dry_run(&console, &authorized, command, &context).await,
        None if console.administers => Html::default(),
        None => note(
            Severity::Notice,
            html! {
                strong { "This console only reads. " } "It shows what a command would do, and its command \
                line. The option " code { "console_access" } " lets it carry commands out."
            },
        ),
    };
    let content = html! {
        (heading("Administration", "Every command begins with a dry run, which changes nothing."))
        (outcome)
        (forms(&authorized))
    };
    Ok(Page::new("admin", "Administration", content))
}

async fn dry_run(
    console: &Console,
    authorized: &Authorized<'_>,
    command: Command,
    context: &RequestContext,
) -> Html {
    let in_a_shell = command.in_a_shell();
    let effect = match command.dry_run(&console.node, authorized, context).await {
        Ok(effect) => effect,
        Err(why) => return verdict(Severity::Warning, "This would be refused", why, html! {}),
    };
    let next = html! { div.advice {
        @if console.administers { p { "The same in a shell:" } }
        @else { p { "This console only reads. In a shell:" } }
        code { (in_a_shell) }
        @if console.administers {
            form method="post" {
                button.primary id="confirm" { "Carry it out" } a.button href="admin" { "Cancel" }
            }
        }
    } };
    verdict(Severity::Notice, "Dry run: nothing was changed", effect, next)
}

fn verdict(severity: Severity, title: &str, effect: impl ToString, next: Html) -> Html {
    html! {
        section.verdict.minor.(severity.as_str()) id="verdict" {
            (sign(severity))
            div { h2 { (title) } p { (sentence(&effect.to_string())) } (next) }
        }
    }
}

fn forms(authorized: &Authorized<'_>) -> Html {
    let status = authorized.cluster().status();
    let mut members: Vec<&MemberStatus> = status.members.values().collect();
    members.sort_by_key(|member| &member.record.name);
    let (mut followers, learners): (Vec<&MemberStatus>, Vec<_>) =
        members.iter().partition(|member| member.voter);
    followers.retain(|member| Some(member.id) != status.leader);
    let (revision, is_on) =
        authorized.store(|store| (store.revision(), store.settings().read_only));
    html! {
        (card("members", "Members", "", html! {
            (member_form("leader", "Hand over leadership", "Writes wait for a moment.", &followers))
            (member_form("promote", "Promote a learner", "It gets a vote.", &learners))
            (member_form("remove", "Remove a member", "It leaves for good.", &members))
        }))
        (card("store", "Store", "", html! {
            (form("compact", "Compact the history", "Drops earlier revisions.", Some(html! {
                input id="compact" name="compact" inputmode="numeric" pattern="[0-9]+" required
                    value=(revision);
            })))
            (form("read_only", "Switch read-only mode", "While it is on, writes are refused.", Some(html! {
                select id="read_only" name="read_only" {
                    option value=(!is_on) { @if is_on { "off" } @else { "on" } }
                }
            })))
        }))
        (card("checks", "Checks", "", form("job", "Start a job", "It only reads.", Some(html! {
            select id="job" name="job" {
                option value="verify" { "Verify the archive" }
                option value="scrub" { "Scrub all members" }
            }
        }))))
    }
}

/// A form that chooses one of `members`.
fn member_form(name: &str, label: &str, effect: &str, members: &[&MemberStatus]) -> Html {
    let field = html! {
        select id=(name) name=(name) {
            @for member in members {
                option value=(member.id) { (member.record.name) @if !member.healthy { " (silent)" } }
            }
        }
    };
    form(name, label, effect, (!members.is_empty()).then_some(field))
}

/// A form with one field, whose id is `name`; without it, there is nothing to choose.
fn form(name: &str, label: &str, effect: &str, field: Option<Html>) -> Html {
    html! {
        form.command action="admin" {
            label for=(name) { strong { (label) } small { (effect) } }
            @match field {
                Some(field) => { (field) button { "Dry run" } }
                None => span.quiet { "No member qualifies" },
            }
        }
    }
}
