//! The administrative changes that are done when their request is answered.
//!
//! Each is one function that takes a [`Call`] and a request. It authorizes the caller, checks, acts
//! unless the call is a dry run, and leaves a line in the audit log. A [`Form`] beside it offers it in
//! the console.

pub mod backup;
pub mod checks;
pub mod leader;
pub mod members;
pub mod pair;
pub mod protection;
pub mod sites;
pub mod snapshot_download;
pub mod store;

use std::str::FromStr;

use mainstay_consensus::MemberStatus;
use mainstay_service::Authorized;
use mainstay_world::BoxFuture;

use crate::{node::Call, problem::Problem};

/// The forms, under their headings.
pub const FORMS: [(&str, &[Form]); 4] = [
    ("Leadership", leader::FORMS),
    ("Members", members::FORMS),
    ("Store", store::FORMS),
    ("Checks", checks::FORMS),
];

/// An operation that needs one value from an operator. None is forced, and none changes anything
/// more when it is submitted twice.
pub struct Form {
    /// The name of its field.
    pub name: &'static str,
    /// What it does.
    pub title: &'static str,
    /// What follows from that.
    pub effect: &'static str,
    /// What can be entered now.
    pub field: fn(&Authorized<'_>) -> FormField,
    /// The command line that does the same, for a value that `submit` has accepted.
    pub command_line: fn(&Authorized<'_>, &str) -> String,
    /// Runs the operation or its dry run, and says in a sentence what it did or would do.
    pub submit: fn(Call, &str) -> BoxFuture<'_, Result<String, Problem>>,
}

/// The field of a [`Form`].
pub enum FormField {
    /// One of these values, each with its label.
    Choice(Vec<(String, String)>),
    /// A whole number, with the one to propose.
    Number(u64),
    /// The form is reached only by a link.
    Linked,
}

impl FormField {
    /// A choice of members. The values are ids, because a replacement has the name of its predecessor.
    fn members(authorized: &Authorized<'_>, qualifies: impl Fn(&MemberStatus) -> bool) -> Self {
        let status = authorized.cluster().status();
        let mut members: Vec<_> = status.members.values().filter(|it| qualifies(it)).collect();
        members.sort_by_key(|member| &member.record.name);
        let choice = |member: &MemberStatus| {
            let remark = if member.healthy { "" } else { " (silent)" };
            (member.id.to_string(), format!("{}{remark}", member.record.name))
        };
        Self::Choice(members.into_iter().map(choice).collect())
    }
}

/// Parses the value of the field `name`.
fn form_value<T: FromStr>(name: &str, value: &str) -> Result<T, Problem> {
    value.parse().map_err(|_invalid| Problem::bad_parameter(name, "has no valid value"))
}
