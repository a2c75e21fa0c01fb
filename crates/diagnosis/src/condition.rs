//! The result of a diagnosis: conditions with their consequences and advice.

use std::{fmt, iter};

use mainstay_api::ConditionReport;

use crate::{
    deployment::Site,
    named_enum::named_enum,
    state::{Severity, State, Writes},
    table::FactKind,
};

/// What is the case, the most important condition first.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Diagnosis {
    /// Whether writes succeed; [`Deployment::writable_site`](crate::Deployment::writable_site) says
    /// where.
    pub writes: Writes,
    /// The condition that an operator should read first; no other is more severe. Its headline
    /// begins with whether writes succeed, and its first consequence says which single failure
    /// would stop them.
    pub main: Condition,
    /// Conditions with other causes, the most severe first.
    pub others: Vec<Condition>,
}

/// One root cause, or the absence of any.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition {
    /// Its kind.
    pub state: State,
    /// The fact that it is, if its state is [`State::NodeFault`] and this version knows the fact.
    pub fact: Option<FactKind>,
    /// How urgent it is.
    pub severity: Severity,
    /// The cluster that it is about; `None` for the whole deployment.
    pub cluster_id: Option<u64>,
    /// The name of the member, or the endpoint, that it is about; otherwise empty.
    pub subject: String,
    /// The cause in one line, without a full stop.
    pub headline: String,
    /// The evidence, what follows from the cause and what still works, as whole sentences.
    pub consequences: Vec<String>,
    /// What to do; `None` if there is nothing to do.
    pub advice: Option<Advice>,
    /// The doctor's check that it is a result of.
    pub(crate) check: Option<DoctorCheck>,
}

named_enum! {
    /// The doctor's checks of measurements. A diagnosis lists them in this alphabetical order.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub(crate) enum DoctorCheck {
        Archive = "archive",
        Certificate = "certificate",
        Clock = "clock",
        Disk = "disk",
        Elections = "elections",
        Encryption = "encryption",
        Format = "format",
        Lag = "lag",
        Link = "link",
        Processor = "processor",
        Quota = "quota",
        Sync = "sync",
        Version = "version",
    }
}

/// What to do about a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Advice {
    /// The action, as whole sentences.
    pub text: String,
    /// The command to run first.
    pub command: Option<String>,
    /// The page of the manual, such as `docs/runbook/lost-node.md`.
    pub page: Option<String>,
}

impl DoctorCheck {
    /// A result of this check. Its headline and its advice are clauses instead of sentences, because
    /// they stand in a table.
    pub(crate) fn result(self, severity: Severity, found: impl Into<String>) -> Condition {
        let state = if severity == Severity::Ok { State::Healthy } else { State::CheckFailed };
        Condition { check: Some(self), ..Condition::new(state, severity, found) }
    }
}

impl Diagnosis {
    /// All conditions, the main one first.
    pub fn conditions(&self) -> impl Iterator<Item = &Condition> {
        iter::once(&self.main).chain(&self.others)
    }

    /// The same in their JSON form.
    #[must_use]
    pub fn report(&self) -> Vec<ConditionReport> {
        self.conditions().map(Condition::report).collect()
    }
}

impl Condition {
    pub(crate) fn new(state: State, severity: Severity, headline: impl Into<String>) -> Self {
        Self {
            state,
            fact: None,
            severity,
            cluster_id: None,
            subject: String::new(),
            headline: headline.into(),
            consequences: Vec::new(),
            advice: None,
            check: None,
        }
    }

    /// The advice for the result of a check, followed by `; docs/PAGE` if there is a page.
    pub(crate) fn remedy(&self) -> String {
        match &self.advice {
            Some(Advice { text, page: Some(page), .. }) => format!("{text}; {page}"),
            Some(Advice { text, .. }) => text.clone(),
            None => String::new(),
        }
    }

    pub(crate) fn about(self, subject: &str) -> Self {
        Self { subject: subject.to_owned(), ..self }
    }

    pub(crate) fn at(self, site: &Site) -> Self {
        Self { cluster_id: Some(site.cluster_id), ..self }
    }

    pub(crate) fn with(self, consequence: impl Into<String>) -> Self {
        self.with_all([consequence.into()])
    }

    pub(crate) fn with_all(mut self, consequences: impl IntoIterator<Item = String>) -> Self {
        self.consequences.extend(consequences);
        self
    }

    /// Sets the advice; `command` and `page`, a path below `docs/`, may be empty.
    pub(crate) fn advise(self, text: impl Into<String>, command: &str, page: &str) -> Self {
        let command = (!command.is_empty()).then(|| command.to_owned());
        let page = (!page.is_empty()).then(|| format!("docs/{page}"));
        Self { advice: Some(Advice { text: text.into(), command, page }), ..self }
    }

    /// Its name in JSON: that of its fact, or else of its state.
    #[must_use]
    pub fn code(&self) -> &'static str {
        self.fact.map_or(self.state.as_str(), FactKind::code)
    }

    /// Its form in JSON.
    #[must_use]
    pub fn report(&self) -> ConditionReport {
        let advice = self.advice.as_ref();
        ConditionReport {
            severity: self.severity.as_str().to_owned(),
            state: self.code().to_owned(),
            subject: self.subject.clone(),
            headline: self.headline.clone(),
            consequences: self.consequences.clone(),
            advice: advice.map(|advice| advice.text.clone()),
            command: advice.and_then(|advice| advice.command.clone()),
            page: advice.and_then(|advice| advice.page.clone()),
        }
    }

    /// The headline and the consequences in one line.
    #[must_use]
    pub fn description(&self) -> String {
        let consequences = self.consequences.iter().map(|sentence| format!(" {sentence}"));
        format!("{}.{}", self.headline, consequences.collect::<String>())
    }
}

/// The description and the advice in one line.
impl fmt::Display for Condition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.description())?;
        self.advice.iter().try_for_each(|advice| write!(formatter, " {advice}"))
    }
}

/// The action, the command and the page in one line.
impl fmt::Display for Advice {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)?;
        self.command.iter().try_for_each(|command| write!(formatter, " Run `{command}`."))?;
        self.page.iter().try_for_each(|page| write!(formatter, " See {page}"))
    }
}
