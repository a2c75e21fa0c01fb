//! Formats findings: a table for people, and lines for scripts.

use std::cmp::Reverse;

use mainstay_client::{
    diagnosis::Diagnosis,
    doctor::{Finding, Verdict},
};

use crate::{
    commands::cluster::diagnosis::{self, wrapped},
    output::{format::legible_line, table::Table},
};

/// One finding a line, columns separated by tabs.
pub(super) fn lines(findings: &[Finding]) -> String {
    let line = |Finding { verdict, check, subject, found, remedy, .. }: &Finding| {
        [verdict.as_str(), *check, subject, found, remedy].map(legible_line).join("\t") + "\n"
    };
    findings.iter().map(line).collect()
}

/// A table, then what to do about each problem that the diagnosis leaves out, the worst first. The
/// diagnosis comes last, because a terminal shows the end.
pub(super) fn table(findings: &[Finding], diagnosis: Option<&Diagnosis>) -> String {
    let columns = Table::of(findings)
        .column("STATUS", |finding| finding.verdict.as_str())
        .column("CHECK", |finding| finding.check)
        .column("NODE", |finding| &finding.subject)
        .column("FOUND", |finding| &finding.found);
    let mut text = columns.table().render();
    let is_diagnosed = |finding: &Finding| {
        finding.is_diagnosed || diagnosis.is_some() && finding.verdict == Verdict::Fail
    };
    let mut wrong: Vec<_> =
        findings.iter().filter(|it| it.verdict != Verdict::Ok && !is_diagnosed(it)).collect();
    wrong.sort_by_key(|finding| Reverse(finding.verdict));
    text.push_str(match (diagnosis, wrong.is_empty()) {
        (None, true) => "\nAll checks pass.\n",
        (None, false) => "\nWhat to do:\n",
        (Some(_), true) => "",
        (Some(_), false) => "\nRecommendations:\n",
    });
    // Findings with the same remedy stand together, above it.
    while let Some(remedy) = wrong.first().map(|finding| finding.remedy.clone()) {
        for Finding { verdict, check, subject, found, .. } in
            wrong.extract_if(.., |finding| finding.remedy == remedy)
        {
            let subject = if subject == "-" { String::new() } else { format!(" {subject}") };
            let label = format!("{} ", verdict.as_str());
            text.push_str(&wrapped(&label, &format!("{check}{subject}: {found}")));
        }
        text.push_str(&wrapped("     ", &remedy));
    }
    text.extend(diagnosis.map(|diagnosis| format!("\n{}", diagnosis::text(diagnosis))));
    text
}

#[cfg(test)]
mod tests {
    use mainstay_client::doctor::DoctorReport;
    use serde_json::json;

    use super::*;

    fn findings() -> Vec<Finding> {
        vec![
            Finding::ok("quorum", "-", "3 of 3 voters answer".to_owned()),
            Finding::warn("clock", "n2", "1 s ahead".to_owned(), "synchronise it"),
            Finding::fail("sync", "n1", "2,000 ms".to_owned(), "look at its disk"),
        ]
    }

    #[test]
    fn remedies_below_the_table_are_listed_worst_first() {
        let text = table(&findings(), None);
        let (above, below) = text.split_once("What to do:\n").expect("something is wrong");
        assert!(above.lines().nth(1).is_some_and(|line| line.starts_with("ok")), "{text}");
        assert!(below.starts_with("fail sync n1: 2,000 ms\n     look at its disk\n"), "{text}");
        assert!(table(&findings()[..1], None).ends_with("All checks pass.\n"));
    }

    #[test]
    fn plain_output_has_five_columns_and_json_has_the_worst_verdict() {
        for line in lines(&findings()).lines() {
            assert_eq!(line.split('\t').count(), 5, "{line}");
        }
        let document = json!(DoctorReport::new(findings(), Vec::new()));
        assert_eq!(document["status"], "fail");
        let clock = json!({
            "status": "warn",
            "check": "clock",
            "node": "n2",
            "found": "1 s ahead",
            "remedy": "synchronise it",
        });
        assert_eq!(document["findings"][1], clock);
        assert_eq!(document.get("diagnosis"), None);
    }
}
