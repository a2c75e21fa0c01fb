//! The page with the administrative commands: plain forms, without a script.
//!
//! `GET` with a command shows its dry run, and `POST` to the same address carries it out, if the
//! option `console_access` allows that. A form of another site is refused by its `Origin` before it
//! arrives here.

use http::{Method, StatusCode};
use mainstay_consensus::MemberStatus;
use mainstay_service::{Access, Door, RequestContext};

use super::{HTML, command::Command, html::Html, respond};
use crate::{
    console::Console,
    context,
    problem::Problem,
    router::{Answered, Asked},
};

const BEGIN: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<link rel="icon" href="/console/icon.svg">
<link rel="stylesheet" href="/console/console.css">
<title>Administration – Mainstay</title>
<body>
<header><a href="/">Mainstay</a>
<nav><a href="/console/keys">Keys</a><a href="/console/admin" aria-current="page">Administration</a><a href="/console/README.md">Runbook</a><a href="/metrics">Metrics</a></nav></header>
<main>
"#;

const END_OF_FORM: &str = "<button>Dry run</button></form>\n";

/// `GET` and `POST /console/admin`.
pub(super) async fn page(console: &Console, mut request: Asked) -> Answered {
    let node = &console.node;
    let context = context::take(&mut request);
    node.door.require(&context, "console_admin", Access::Administer).await?;
    let is_confirmed = request.method() == Method::POST;
    if is_confirmed && !console.administers {
        let detail = "this console only reads, and nothing was done; use the command line, or start \
            the node with --console-access administer";
        return Err(Problem::new(StatusCode::FORBIDDEN, "not_permitted", "Not permitted", detail));
    }
    let mut html = Html::new();
    html.raw(BEGIN);
    let command = Command::parse(request.uri().query())?;
    match command {
        Some(command) if is_confirmed => match command.run(&node.door, &context).await {
            Ok(effect) => verdict(&mut html, "ok", "Done", effect),
            Err(why) => verdict(&mut html, "fail", "The command failed", why),
        },
        Some(command) => dry_run(&mut html, console, command, &context).await,
        None => {}
    }
    forms(&mut html, &node.door);
    html.raw("</main>\n</body>\n");
    Ok(respond(node, HTML, html.finish()))
}

async fn dry_run(html: &mut Html, console: &Console, command: Command, context: &RequestContext) {
    match command.dry_run(&console.node.door, context).await {
        Ok(effect) => verdict(html, "warn", "Dry run: nothing was changed", effect),
        Err(why) => return verdict(html, "fail", "This would be refused", why),
    }
    html.raw(if console.administers {
        "<form method=\"post\"><button id=\"confirm\">Carry it out</button></form><p>The same in a shell:</p>"
    } else {
        "<h2>This console only reads</h2><p>The option <code>console_access</code> changes that. \
         In a shell:</p>"
    });
    html.raw("<pre>mainstay ").text(command.words()).raw("</pre>\n");
}

fn verdict(html: &mut Html, class: &str, title: &str, sentence: impl std::fmt::Display) {
    html.raw("<section id=\"verdict\" class=\"").text(class).raw("\"><h1>").text(title);
    html.raw("</h1><p>").text(sentence).raw(".</p></section>\n");
}

fn forms(html: &mut Html, door: &Door) {
    let status = door.consensus().status();
    let mut members: Vec<&MemberStatus> = status.members.values().collect();
    members.sort_by_key(|member| &member.record.name);
    let (mut followers, learners): (Vec<&MemberStatus>, _) =
        members.iter().partition(|member| member.voter);
    followers.retain(|member| Some(member.id) != status.leader);
    html.raw("<h2>Members</h2>\n");
    member_form(html, "leader", "Hand leadership to", &followers);
    member_form(html, "promote", "Give a vote to", &learners);
    member_form(html, "remove", "Remove for good", &members);
    html.raw("<h2>Store</h2>\n");
    begin_form(html, "compact", "Drop history below revision", "input");
    let revision = door.store(mainstay_kv::Store::revision);
    html.raw(" inputmode=\"numeric\" pattern=\"[0-9]+\" required value=\"").text(revision);
    html.raw("\">").raw(END_OF_FORM);
    begin_form(html, "read_only", "Switch read-only mode", "select");
    let is_on = door.settings().read_only;
    html.raw("><option value=\"").text(!is_on).raw("\">").raw(if is_on { "off" } else { "on" });
    html.raw("</option></select>").raw(END_OF_FORM);
}

/// A form that chooses one of `members`; nothing if there are none.
fn member_form(html: &mut Html, name: &str, label: &str, members: &[&MemberStatus]) {
    if members.is_empty() {
        return;
    }
    begin_form(html, name, label, "select");
    html.raw(">");
    for member in members {
        html.raw("<option value=\"").text(member.id).raw("\">").text(&member.record.name);
        html.raw(if member.healthy { "</option>" } else { " (silent)</option>" });
    }
    html.raw("</select>").raw(END_OF_FORM);
}

/// Begins a form with one field, whose tag stays open for further attributes.
fn begin_form(html: &mut Html, name: &str, label: &str, element: &'static str) {
    html.raw("<form class=\"command\"><label for=\"").text(name).raw("\">").text(label);
    html.raw("</label><")
        .raw(element)
        .raw(" id=\"")
        .text(name)
        .raw("\" name=\"")
        .text(name)
        .raw("\"");
}
