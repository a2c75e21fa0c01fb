//! One row of the table that `mainstay doctor` prints.

use crate::state::Severity;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// No problem.
    Ok,
    /// A problem that does not yet cause any refusals.
    Warn,
    /// Something does not work, or data is in danger.
    Fail,
}

impl Verdict {
    /// The verdict in one word.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How bad it is.
    pub verdict: Verdict,
    /// The name of the check, in one word.
    pub check: &'static str,
    /// The node or file that was checked; `-` for the whole cluster.
    pub subject: String,
    /// The observed state.
    pub found: String,
    /// What to do about it; empty if there is no problem.
    pub remedy: String,
}

impl Finding {
    /// A finding without a problem.
    #[must_use]
    pub fn ok(check: &'static str, subject: &str, found: String) -> Self {
        let subject = subject.to_owned();
        Self { verdict: Verdict::Ok, check, subject, found, remedy: String::new() }
    }

    /// A problem that does not yet cause any refusals.
    #[must_use]
    pub fn warn(check: &'static str, subject: &str, found: String, remedy: &str) -> Self {
        let (subject, remedy) = (subject.to_owned(), remedy.to_owned());
        Self { verdict: Verdict::Warn, check, subject, found, remedy }
    }

    /// Something does not work, or data is in danger.
    #[must_use]
    pub fn fail(check: &'static str, subject: &str, found: String, remedy: &str) -> Self {
        let (subject, remedy) = (subject.to_owned(), remedy.to_owned());
        Self { verdict: Verdict::Fail, check, subject, found, remedy }
    }

    /// The finding about a measurement that [`thresholds`](crate::thresholds) has judged.
    #[must_use]
    pub fn judged(
        severity: Severity,
        check: &'static str,
        subject: &str,
        found: String,
        remedy: &str,
    ) -> Self {
        match severity {
            Severity::Ok | Severity::Notice => Self::ok(check, subject, found),
            Severity::Warning => Self::warn(check, subject, found, remedy),
            Severity::Critical => Self::fail(check, subject, found, remedy),
        }
    }
}
