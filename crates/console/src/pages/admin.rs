//! The page with the administrative commands: plain forms, without a script.
//!
//! `GET` with a command shows its dry run, and `POST` to the same address carries it out, if the
//! option `console_access` allows that. A form of another site is refused by its `Origin` before it
//! arrives here. Each confirmation has an idempotency key, so a double click or a reload gets the
//! result of the first submission.

use std::sync::Arc;

use axum::{Extension, extract::Request, middleware::Next, response::Response};
use http::{HeaderValue, Method, StatusCode};
use mainstay_admin::{
    Problem,
    operations::{FORMS, Form, FormField},
};
use mainstay_api::ErrorCode;
use mainstay_client::diagnosis::Severity;
use mainstay_http::{Admin, ErrorResponse, Query, run_once};
use mainstay_service::{Access, Authorized};
use mainstay_world::random_u64;
use maud::{Html, html};

use super::needing;
use crate::{
    Console,
    format::sentence,
    layout::Page,
    widgets::{card, encoded, heading, note, sign},
};

/// The parameter with the idempotency key, which a form cannot send as a header.
const KEY_PARAMETER: &str = "submission";

/// The layer that runs each confirmation once, as the API runs a command with an idempotency key.
pub(crate) async fn submit_once(
    mut request: Request,
    next: Next,
) -> Result<Response, ErrorResponse> {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    let key = parameters.find_map(|it| it.strip_prefix(KEY_PARAMETER)?.strip_prefix('='));
    if let Some(key) = key.and_then(|key| HeaderValue::from_str(key).ok())
        && request.method() == Method::POST
    {
        request.headers_mut().insert("idempotency-key", key);
    }
    Ok(run_once(request, next).await?)
}

/// `GET` and `POST /console/admin`.
pub(crate) async fn page(
    Extension(console): Extension<Arc<Console>>,
    Admin(mut call): Admin,
    method: Method,
    Query(mut fields): Query<Vec<(String, String)>>,
) -> Result<Page, ErrorResponse> {
    let (node, context) = (&console.node, call.context.clone());
    console.authorize(&context).await?;
    let authorized = node.service.authorize(&context, "console_admin", Access::Administer).await;
    let authorized = authorized.map_err(|error| needing(error, "the role root"))?;
    let is_confirmed = method == Method::POST && !context.dry_run;
    if is_confirmed && !console.administers {
        let detail = "this console only reads, and nothing was done; use the command line, or start \
            the node with --console-access administer";
        let (status, code) = (StatusCode::FORBIDDEN, ErrorCode::NotPermitted);
        return Err(Problem::new(status, code, "Not permitted", detail).into());
    }
    call.context.dry_run = !is_confirmed;
    fields.retain(|(name, _value)| name != KEY_PARAMETER);
    let outcome = match named_form(&fields)? {
        Some((form, value)) => match ((form.submit)(call, value).await, is_confirmed) {
            (Err(problem), _) if problem.code() == ErrorCode::BadParameter => {
                return Err(problem.into());
            }
            (Ok(effect), true) => verdict(Severity::Ok, "Done", &effect, html! {}),
            (Ok(effect), false) => {
                let in_a_shell = (form.command_line)(&authorized, value);
                let value = encoded(value.as_bytes()).unwrap_or_default();
                let action =
                    format!("admin?{}={value}&{KEY_PARAMETER}={}", form.name, random_u64());
                dry_run(&console, &effect, &in_a_shell, &action)
            }
            (Err(why), true) => {
                verdict(Severity::Critical, "The command failed", why.detail(), html! {})
            }
            (Err(why), false) => {
                verdict(Severity::Warning, "This would be refused", why.detail(), html! {})
            }
        },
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

/// The form whose field the query has, with its value.
fn named_form(fields: &[(String, String)]) -> Result<Option<(&'static Form, &str)>, Problem> {
    match fields {
        [] => Ok(None),
        [(name, value)] => {
            let form = FORMS.iter().flat_map(|(_heading, forms)| *forms).find(|it| it.name == name);
            Ok(Some((
                form.ok_or_else(|| Problem::bad_parameter(name, "is not known here"))?,
                value,
            )))
        }
        _ => {
            Err(Problem::bad_request(ErrorCode::BadParameter, "name one command; nothing was done"))
        }
    }
}

fn dry_run(console: &Console, effect: &str, in_a_shell: &str, action: &str) -> Html {
    let next = html! { div.advice {
        @if console.administers { p { "The same in a shell:" } }
        @else { p { "This console only reads. In a shell:" } }
        code { (in_a_shell) }
        @if console.administers {
            form method="post" action=(action) {
                button.primary id="confirm" { "Carry it out" } a.button href="admin" { "Cancel" }
            }
        }
    } };
    verdict(Severity::Notice, "Dry run: nothing was changed", effect, next)
}

fn verdict(severity: Severity, title: &str, effect: &str, next: Html) -> Html {
    html! {
        section.verdict.minor.(severity.as_str()) id="verdict" {
            (sign(severity))
            div { h2 { (title) } p { (sentence(effect)) } (next) }
        }
    }
}

fn forms(authorized: &Authorized<'_>) -> Html {
    html! { @for (heading, forms) in FORMS {
        @let content = html! { @for form in forms { (self::form(form, (form.field)(authorized))) } };
        (card(&heading.to_lowercase(), heading, "", content))
    } }
}

fn form(Form { name, title, effect, .. }: &Form, field: FormField) -> Html {
    let field = match field {
        FormField::Linked => return Html::default(),
        FormField::Choice(choices) if choices.is_empty() => None,
        FormField::Choice(choices) => Some(html! {
            select id=(name) name=(name) {
                @for (value, label) in choices { option value=(value) { (label) } }
            }
        }),
        FormField::Number(value) => Some(html! {
            input id=(name) name=(name) inputmode="numeric" pattern="[0-9]+" required value=(value);
        }),
    };
    html! {
        form.command action="admin" {
            label for=(name) { strong { (title) } small { (effect) } }
            @match field {
                Some(field) => { (field) button { "Dry run" } }
                None => span.quiet { "No member qualifies" },
            }
        }
    }
}
