//! Compares the responses of Mainstay and etcd: they must be equal, or the difference must be
//! listed.

use std::collections::BTreeSet;

use mainstay_tests::{or_skip, report_skip};

use crate::conformance::{
    case_format,
    case_format::Case,
    case_runner::CaseRunner,
    differences::{DIFFERENCES, Difference},
    system_under_test::{Etcd, SystemUnderTest, Version},
};

/// The systems to compare.
pub(crate) struct Comparison {
    mainstay: SystemUnderTest,
    etcd: Option<(SystemUnderTest, Version)>,
}

impl Comparison {
    /// Starts Mainstay, and etcd if it is installed.
    pub(crate) async fn start() -> Self {
        let mainstay = SystemUnderTest::mainstay().await;
        let consequence = |reason| format!("{reason}; only recorded responses were compared");
        let etcd = match or_skip(Etcd::find().map_err(consequence)) {
            Some(etcd) => Some((SystemUnderTest::etcd(&etcd).await, etcd.version)),
            None => None,
        };
        Self { mainstay, etcd }
    }

    /// Enables authentication on both sides; all further gRPC calls carry a token of `root`.
    pub(crate) async fn with_authentication(mut self) -> Self {
        const ROOT: &str = r#"name: "root" password: "r""#;
        let etcd = self.etcd.iter_mut().map(|(system, _version)| system);
        for system in etcd.chain([&mut self.mainstay]) {
            system.wait_for_auth_format().await;
            let node = &system.nodes[0];
            node.call_ok("Auth/UserAdd", ROOT).await;
            node.call_ok("Auth/UserGrantRole", r#"user: "root" role: "root""#).await;
            node.call_ok("Auth/AuthEnable", "").await;
            for node in &mut system.nodes {
                node.log_in(ROOT).await;
            }
        }
        self
    }

    /// Mainstay, followed by etcd if it is available.
    pub(crate) fn systems(&self) -> impl Iterator<Item = &SystemUnderTest> {
        std::iter::once(&self.mainstay).chain(self.etcd.iter().map(|(system, _version)| system))
    }

    /// Executes all cases of a file and compares the responses.
    ///
    /// # Panics
    /// If a response differs from the expected one, or from etcd's without a listed difference; or
    /// if a listed difference does not occur.
    pub(crate) async fn check(&self, text: &str) {
        let cases = case_format::cases(text);
        assert!(!cases.is_empty(), "the file has no case");
        let mut wrong = Vec::new();
        for (at, case) in cases.iter().enumerate() {
            let (ours, theirs) = tokio::join!(run_on(&self.mainstay, at, case), async {
                let (etcd, version) = self.etcd_for(case)?;
                Some((run_on(etcd, at, case).await, version))
            });
            wrong.extend(unexpected(case, &ours));
            if let Some((theirs, version)) = theirs {
                wrong.extend(differing(case, &ours, &theirs, version));
            }
        }
        assert!(wrong.is_empty(), "{} differences:\n\n{}", wrong.len(), wrong.join("\n"));
    }

    /// The etcd for a case, if there is one whose version supports it.
    fn etcd_for(&self, case: &Case) -> Option<(&SystemUnderTest, Version)> {
        let (etcd, version) = self.etcd.as_ref()?;
        let since = case.since?;
        if *version < since {
            // Not forbidden in CI, where Debian's etcd is the newest that can be installed.
            report_skip(&format!(
                "the case {} is compared only with etcd {since} or later",
                case.name
            ));
            return None;
        }
        Some((etcd, *version))
    }
}

async fn run_on(system: &SystemUnderTest, node: usize, case: &Case) -> Vec<Vec<String>> {
    CaseRunner::new(system, node).await.run_case(case).await
}

/// The responses that differ from those in the case.
fn unexpected(case: &Case, ours: &[Vec<String>]) -> Vec<String> {
    let steps = case.steps.iter().zip(ours);
    let wrong = steps.filter_map(|(step, ours)| {
        let expected = step.expected.as_ref()?;
        (expected != ours).then(|| {
            report(case, step.line, &step.text, ("expected", expected), ("Mainstay", ours))
        })
    });
    wrong.collect()
}

/// The responses that differ from etcd's without a listed difference, and the listed differences
/// that do not occur.
fn differing(
    case: &Case,
    ours: &[Vec<String>],
    theirs: &[Vec<String>],
    version: Version,
) -> Vec<String> {
    let listed: Vec<_> = DIFFERENCES
        .iter()
        .filter(|known| known.case == case.name && known.is_of(version))
        .collect();
    let mut seen = BTreeSet::new();
    let mut wrong = Vec::new();
    for ((step, ours), theirs) in case.steps.iter().zip(ours).zip(theirs) {
        let same = ours.len() == theirs.len()
            && ours.iter().zip(theirs).all(|(ours, theirs)| {
                ours == theirs || explained(&listed, ours, theirs, &mut seen)
            });
        if !same {
            let (etcd, ours) = (("etcd", theirs.as_slice()), ("Mainstay", ours.as_slice()));
            wrong.push(report(case, step.line, &step.text, etcd, ours));
        }
    }
    let gone = listed.iter().enumerate().filter(|(at, _known)| !seen.contains(at));
    wrong.extend(gone.map(|(_at, known)| {
        format!(
            "{}: etcd {version} does not say {:?} here: the list is wrong",
            case.name, known.etcd
        )
    }));
    wrong
}

/// Whether the listed differences transform etcd's line into ours.
fn explained(listed: &[&Difference], ours: &str, theirs: &str, seen: &mut BTreeSet<usize>) -> bool {
    let mut line = theirs.to_owned();
    let mut used = Vec::new();
    for (at, known) in listed.iter().enumerate() {
        let replaced = line.replace(known.etcd, known.ours);
        if replaced != line {
            used.push(at);
            line = replaced;
        }
    }
    let explains = line == ours;
    if explains {
        seen.extend(used);
    }
    explains
}

/// Formats a difference.
pub(crate) fn report(
    case: &Case,
    line: usize,
    step: &str,
    first: (&str, &[String]),
    second: (&str, &[String]),
) -> String {
    let mut text = format!("case {} (line {line}): {step}\n", case.name);
    for (name, lines) in [first, second] {
        for line in lines {
            text += &format!("  {name:>8} {line}\n");
        }
        if lines.is_empty() {
            text += &format!("  {name:>8} nothing\n");
        }
    }
    text
}
