# The parts of scripts/long-run.sh; see docs/internals/testing.md#the-long-run. To be sourced by bash,
# after runner.sh. The caller sets `out`, `seed`, and the paths of the binaries `mainstay` and `chaos`.
#
# The minutes add up to 100. Parts that cannot be shortened come first, and those that can stop at any
# moment come last, so that the run ends on time. The minutes of long items are those of a slow machine.

# shellcheck shell=bash disable=SC2154 # the caller sets variables

# ---- what the summary takes from the output of a command ----------------------------------------

last_line() { tail -n 1 | grep .; }

test_counts() {
    awk '/^test result:/ { passed += $4; failed += $6 }
        END { printf "%d tests passed, %d failed\n", passed, failed; exit passed == 0 }'
}

simulation_totals() {
    grep -E '^(runs begin for|[0-9]+ (runs,|s of simulated time|failovers|of [0-9]+ scenarios))'
}

# ---- checks that always run whole ---------------------------------------------------------------

# The first commit in the changelog's table.
last_release() { grep -m 1 -oE '\| [0-9a-f]{7,} \|' CHANGELOG.md | tr -d '| '; }

define_part released-manual 9
part_released_manual() {
    use_test_tools
    summarised_by test_counts scripts/check-released-manual.sh "$(last_release)" "$mainstay" "$chaos"
    covered "followed the manual of $(last_release)"
}

define_part upgrades 1
part_upgrades() {
    local commit last
    commit=$(last_release)
    last=$(scripts/build-release.sh "$commit")
    scripts/check-upgrade.sh "$last" "$mainstay"
    covered "upgraded a running cluster from $commit"
    scripts/check-upgrade-sites.sh "$last" "$mainstay"
    covered "upgraded a running pair of sites from $commit"
}

define_part etcd-client 2
part_etcd_client() { MAINSTAY=$mainstay summarised_by test_counts linting scripts/etcd-client.sh test; }

define_part clients 1
part_clients() { summarised_by last_line scripts/check-clients.sh "$mainstay"; }

define_part macos 3
part_macos() { summarised_by last_line scripts/check-macos.sh; }

define_part doc 2
part_doc() {
    RUSTDOCFLAGS="--deny warnings" cargo doc --workspace --no-deps --locked --keep-going
    covered "rustdoc has no warning for any crate"
}

define_part properties 4
part_properties() {
    use_test_tools
    covered "PROPTEST_RNG_SEED=$seed"
    PROPTEST_RNG_SEED=$seed summarised_by test_counts \
        linting test_crates -- --include-ignored --skip long_run::
}

define_part plants 7
part_plants() {
    summarised_by test_counts \
        cargo test-sim --test simulations --locked -- --ignored planted_bugs::long_run::
}

use_test_tools() {
    local tools
    tools=$(scripts/install-test-tools.sh) || [[ $MAINSTAY_TEST_NO_SKIP != 1 ]]
    PATH=$tools:$PATH
}

# ---- lists of checks, which run while there is time ---------------------------------------------

define_part system 10
define_long_items 13 the_workflow_for_github_builds_the_programs_from_a_git_url
part_system() { sample_third_tier cargo test-sim --locked --test system; }

define_part crates 7
define_long_items 8 the_properties_hold_with_two_faults_and_two_orders
define_long_items 2 the_properties_hold_with_three_faults \
    the_properties_hold_when_anything_can_happen_between_two_calls_of_a_decision \
    the_properties_hold_for_three_nodes_with_three_changes
part_crates() { sample_third_tier linting test_crates; }

# Runs one test at a time, because some assert real time.
sample_third_tier() { # COMMAND...: that runs test programs
    local test_command=("$@") listing names
    use_test_tools
    listing=$("$@" -- --ignored --list long_run::)
    mapfile -t names < <(sed -n 's/: test$//p' <<<"$listing")
    sample tests run_one_test "${names[@]}"
}
run_one_test() { "${test_command[@]}" -- --ignored --exact "$1"; }

define_part slow-machine 10
define_long_items 8 "0 ms per sync"
define_long_items 25 "80 ms per sync"
part_slow_machine() {
    use_test_tools
    scripts/install-test-tools.sh strace
    sample "variants of the first tier" first_tier_beside_busy_loops "0 ms per sync" "80 ms per sync"
}
first_tier_beside_busy_loops() { # DELAY
    summarised_by test_counts \
        linting scripts/slow-machine.sh "${1%% *}" cargo test --workspace --locked --no-fail-fast
}

define_part kubernetes 10
define_long_items 4 pods swap
part_kubernetes() {
    local names
    # CI runs these three.
    mapfile -t names < <(scripts/check-kubernetes.sh --help |
        sed -n '/^scenarios:/,$s/^  \([a-z][a-z-]*\) .*/\1/p' | grep -vxE 'short|manifests|guide')
    sample scenarios kubernetes_scenario "${names[@]}"
}
kubernetes_scenario() {
    scripts/check-kubernetes.sh "$mainstay" "$1" --api-servers 2 --keep-logs "$out/kubernetes"
}

# ---- searches, which use all of their time ------------------------------------------------------

# `chaos` draws fresh seeds itself, and prints the command that replays each failed run.
simulate() { # SCENARIO,...
    summarised_by simulation_totals "$chaos" run --scenario "$1" --for "$(seconds_left)s" \
        --jobs "$(nproc)" --json "$out/$part.json" --junit "$out/$part.xml" --report "$out/$part"
}

define_part hours 6
part_hours() { simulate long; }

define_part layouts 2
part_layouts() {
    local round began
    for ((round = 0; ; round++)); do
        began=$(now)
        MAINSTAY_LAYOUT_SEED=$((seed + round)) \
            cargo test-sim --test simulations --locked -- --ignored layouts::long_run::
        (($(seconds_left) >= $(now) - began)) || break
    done
    covered "$((round + 1)) sets of 20 layouts, with MAINSTAY_LAYOUT_SEED from $seed on"
}

define_part load 3
part_load() {
    summarised_by load_totals scripts/full-load.sh --seconds "$(seconds_left)" --binary "$mainstay" \
        --keep-logs "$out/load"
}
load_totals() { grep -E '^(written|no election|FAILED)'; }

define_part failovers 5
part_failovers() { simulate sites-swarm,sites-swarm-at-three-nodes,sites-without-witness; }

define_part sites 3
part_sites() { simulate lost-site,failovers,mistakes,short-permit,sites-idle; }

define_part scenarios 6
part_scenarios() { simulate all; }

define_part damaged-logs 1
part_damaged_logs() { simulate damaged-logs; }

define_part swarm 8
part_swarm() { simulate swarm; }
