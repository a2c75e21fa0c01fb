//! Tests every named scenario with a fixed seed, so that a failure is due to a change of the code.
//! New seeds are tested by `chaos run --for`.

mod situations;

use mainstay_chaos::scenarios;

use crate::{clean_run, first_violation, on_all_cores};

#[test]
fn no_scenario_has_a_violation() {
    let mut names: Vec<_> = scenarios::short().map(|scenario| scenario.name().to_owned()).collect();
    // The longest scenario starts first, so that it does not extend the total time.
    names.sort_by_key(|name| name != "sites-idle");
    let violations = on_all_cores(names, |name| first_violation(&name, 1));
    let violations: Vec<_> = violations.into_iter().flatten().collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
#[ignore = "second tier"]
fn a_run_with_two_sites_counts_what_its_report_shows() {
    let coverage = &clean_run("lost-site", 1).coverage;
    assert_eq!((coverage["episode"], coverage["failovers"]), (1, 1));
    assert!(coverage["acknowledged-writes"] > 0 && coverage["elections"] >= 3, "{coverage:?}");
    for name in ["keys-searched", "watch-messages", "locks-held", "reads-at-the-end"] {
        assert!(coverage[name] > 0, "{name}: {coverage:?}");
    }
}
