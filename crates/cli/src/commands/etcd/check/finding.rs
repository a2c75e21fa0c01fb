//! One result of the check, and the text of all for people and for scripts.

use serde::Serialize;

use crate::output::format::legible_line;

/// The width of the text for people, and of its columns for status and check.
const WIDTH: usize = 100;
const INDENT: usize = 22;

/// From the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, derive_more::Display)]
#[serde(rename_all = "snake_case")]
#[display(rename_all = "snake_case")]
pub(super) enum Status {
    Ok,
    /// It does not prevent the swap, but something will differ from etcd.
    Warn,
    /// It could not be checked.
    Unknown,
    Fail,
}

#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) status: Status,
    check: &'static str,
    /// What was found, and what to do about it.
    pub(super) found: String,
}

impl Finding {
    pub(super) fn new(status: Status, check: &'static str, found: impl Into<String>) -> Self {
        Self { status, check, found: found.into() }
    }

    /// A check that was left out, since `needed` cannot be used.
    pub(super) fn unchecked(check: &'static str, needed: &str) -> Self {
        Self::new(Status::Unknown, check, format!("not checked, since {needed} cannot be used"))
    }
}

/// One finding a line, with tabs between the columns.
pub(super) fn lines(findings: &[Finding]) -> String {
    let line = |Finding { status, check, found }: &Finding| {
        format!("{status}\t{check}\t{}\n", legible_line(found))
    };
    findings.iter().map(line).collect()
}

/// The findings in columns, and the conclusion.
pub(super) fn paragraphs(findings: &[Finding], worst: Status) -> String {
    let mut text = String::new();
    for Finding { status, check, found } in findings {
        let mut line = format!("{:9}{check:12}", status.to_string());
        for word in legible_line(found).split(' ') {
            if line.len() > INDENT && line.len() + 1 + word.len() > WIDTH {
                text += &format!("{line}\n");
                line = " ".repeat(INDENT - 1);
            }
            line += &format!(" {word}");
        }
        text += &format!("{line}\n");
    }
    text + match worst {
        Status::Ok | Status::Warn => "\nMainstay can take this member's place.",
        Status::Unknown => "\nIt is unknown whether Mainstay can take this member's place.",
        Status::Fail => "\nDo not replace this member yet.",
    }
}
