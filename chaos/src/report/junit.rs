//! Writes the results as JUnit XML, which CI systems show as tests.
//!
//! Each run is a test case, with the scenario as class and the seed as name. A failure contains all
//! violations and the command that replays the run.

use std::{
    io::{self, Write},
    time::Duration,
};

use maud::ToHtml as _;

use super::RunJson;

/// A run, with its duration in real time.
#[derive(Debug, Clone)]
pub struct JunitTestCase {
    /// The run.
    pub run: RunJson,
    /// The command that replays it.
    pub replay: String,
    /// The duration in real time.
    pub took: Duration,
}

/// Writes the document. Each scenario in `not_run` is a skipped test case.
///
/// # Errors
/// If writing fails.
pub fn write(mut out: impl Write, cases: &[&JunitTestCase], not_run: &[&str]) -> io::Result<()> {
    let failures = cases.iter().filter(|case| !case.run.violations.is_empty()).count();
    let seconds: f64 = cases.iter().map(|case| case.took.as_secs_f64()).sum();
    let tests = cases.len() + not_run.len();
    let mut counts = format!("tests=\"{tests}\" failures=\"{failures}\" time=\"{seconds:.3}\"");
    if !not_run.is_empty() {
        counts.push_str(&format!(" skipped=\"{}\"", not_run.len()));
    }
    writeln!(out, "<?xml version=\"1.0\" encoding=\"UTF-8\"?>")?;
    writeln!(out, "<testsuites {counts}>\n<testsuite name=\"chaos\" {counts}>")?;
    for case in cases {
        let RunJson { scenario, seed, violations, .. } = &case.run;
        write!(
            out,
            "<testcase classname=\"{}\" name=\"seed {seed}\" time=\"{:.3}\"",
            escaped(scenario),
            case.took.as_secs_f64()
        )?;
        let Some(first) = violations.first() else {
            writeln!(out, "/>")?;
            continue;
        };
        writeln!(out, ">\n<failure message=\"{}\">", escaped(first))?;
        for violation in violations {
            writeln!(out, "{}", escaped(violation))?;
        }
        writeln!(out, "{}\n</failure>\n</testcase>", escaped(&case.replay))?;
    }
    for scenario in not_run {
        let scenario = escaped(scenario);
        writeln!(
            out,
            "<testcase classname=\"{scenario}\" name=\"not run\">\n<skipped/>\n</testcase>"
        )?;
    }
    writeln!(out, "</testsuite>\n</testsuites>")
}

/// Escapes markup, and replaces control characters, which are not allowed in XML.
fn escaped(text: &str) -> String {
    text.replace(|character: char| character.is_control() && character != '\n', "\u{fffd}")
        .to_html()
        .into_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn case(seed: u64, violations: &[&str]) -> JunitTestCase {
        let run = RunJson {
            scenario: "steady".to_owned(),
            seed,
            violations: violations.iter().map(|text| (*text).to_owned()).collect(),
            ..RunJson::default()
        };
        let replay = format!("chaos replay --scenario steady --seed {seed}");
        JunitTestCase { run, replay, took: Duration::from_millis(1_500) }
    }

    #[test]
    fn a_failed_run_is_a_failed_test_case_with_the_command_that_replays_it() {
        let mut out = Vec::new();
        let cases = [case(1, &[]), case(2, &["lost-write: a < b \u{1}", "liveness: none"])];
        write(&mut out, &cases.each_ref(), &[]).expect("memory takes everything");
        let text = String::from_utf8(out).expect("it is text");
        assert_eq!(
            text,
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
             <testsuites tests=\"2\" failures=\"1\" time=\"3.000\">\n\
             <testsuite name=\"chaos\" tests=\"2\" failures=\"1\" time=\"3.000\">\n\
             <testcase classname=\"steady\" name=\"seed 1\" time=\"1.500\"/>\n\
             <testcase classname=\"steady\" name=\"seed 2\" time=\"1.500\">\n\
             <failure message=\"lost-write: a &lt; b \u{fffd}\">\n\
             lost-write: a &lt; b \u{fffd}\n\
             liveness: none\n\
             chaos replay --scenario steady --seed 2\n\
             </failure>\n\
             </testcase>\n\
             </testsuite>\n\
             </testsuites>\n"
        );
    }
}
