//! The findings of the doctor, as `GET /v1/doctor` and `mainstay doctor` report them.

use serde::Serialize;

use crate::cluster::status::ConditionReport;

/// The results of all checks, and the conditions that follow from them.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Diagnosis"))]
pub struct DoctorReport {
    /// The worst status of a finding.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub status: Verdict,
    /// The findings.
    pub findings: Vec<Finding>,
    /// The conditions with their advice, the most important one first.
    // Empty only for `doctor --data-dir` and `doctor --capacity`, so the route always sends it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schemars(!skip_serializing_if))]
    pub diagnosis: Vec<ConditionReport>,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Finding {
    /// `ok`, `warn` or `fail`.
    #[serde(rename = "status")]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub verdict: Verdict,
    /// The name of the check.
    pub check: &'static str,
    /// The node that was checked; `-` for the whole cluster.
    #[serde(rename = "node")]
    pub subject: String,
    /// The observed state.
    pub found: String,
    /// What to do about it; empty if there is no problem.
    pub remedy: String,
    /// Whether it repeats a condition of the diagnosis, which has the advice already.
    #[serde(skip)]
    pub is_diagnosed: bool,
}

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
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

impl DoctorReport {
    /// The report that has these parts.
    #[must_use]
    pub fn new(findings: Vec<Finding>, diagnosis: Vec<ConditionReport>) -> Self {
        let status = findings.iter().map(|finding| finding.verdict).max().unwrap_or(Verdict::Ok);
        Self { status, findings, diagnosis }
    }
}

impl Finding {
    /// A finding with any verdict, such as the severity of a measurement. It has the `remedy` only if
    /// there is a problem.
    #[must_use]
    pub fn judged(
        verdict: impl Into<Verdict>,
        check: &'static str,
        subject: &str,
        found: String,
        remedy: &str,
    ) -> Self {
        let verdict = verdict.into();
        let remedy = if verdict == Verdict::Ok { String::new() } else { remedy.to_owned() };
        Self { verdict, check, subject: subject.to_owned(), found, remedy, is_diagnosed: false }
    }

    /// A finding without a problem.
    #[must_use]
    pub fn ok(check: &'static str, subject: &str, found: String) -> Self {
        Self::judged(Verdict::Ok, check, subject, found, "")
    }

    /// A problem that does not yet cause any refusals.
    #[must_use]
    pub fn warn(check: &'static str, subject: &str, found: String, remedy: &str) -> Self {
        Self::judged(Verdict::Warn, check, subject, found, remedy)
    }

    /// Something does not work, or data is in danger.
    #[must_use]
    pub fn fail(check: &'static str, subject: &str, found: String, remedy: &str) -> Self {
        Self::judged(Verdict::Fail, check, subject, found, remedy)
    }
}
