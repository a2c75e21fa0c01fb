#!/usr/bin/env bash
# Follows the manual of an earlier release with today's programs.
#
#   scripts/check-released-manual.sh COMMIT MAINSTAY CHAOS
#
# Today's tests change together with today's manual, so they cannot show that a documented program
# has broken. This script runs that release's own tests of its tutorial, guides, runbook and example
# clients, with today's binaries in place of its own. It also compiles that release's Rust examples
# with today's library.
#
# A failure is a bug, or a break that CHANGELOG.md has to name. Apply the upgrade step of such a break
# in `follow_the_upgrade_steps`, so that the rest of the test still runs.
#
# It needs root, and the programs of scripts/install-test-tools.sh in PATH.
set -euo pipefail

commit=${1:?name the commit of a release; CHANGELOG.md lists them}
mainstay=$(realpath -e "${2:?name the binary mainstay}")
chaos=$(realpath -e "${3:?name the binary chaos}")
export CARGO_INCREMENTAL=0
export MAINSTAY_TEST_NO_SKIP=${MAINSTAY_TEST_NO_SKIP:-1}

cd "$(dirname "$0")/.."
today=$PWD
todays_target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
released_binary=$(scripts/build-release.sh "$commit")
cd "${released_binary%/target/debug/mainstay}"
export CARGO_TARGET_DIR=$PWD/target

# Files without the text stay untouched, so that a second run compiles nothing.
replace() { # OLD NEW DIRECTORY...: OLD is a pattern of sed, and neither contains `|`
    { grep -rl -- "$1" "${@:3}" || true; } | xargs --no-run-if-empty sed -i "s|$1|$2|g"
}

use_todays_binaries() { # some tests expect the two in one directory
    export TODAYS_MAINSTAY=$CARGO_TARGET_DIR/today/mainstay TODAYS_CHAOS=$CARGO_TARGET_DIR/today/chaos
    install -D "$mainstay" "$TODAYS_MAINSTAY"
    install -D "$chaos" "$TODAYS_CHAOS"
    replace CARGO_BIN_EXE_mainstay_under_test TODAYS_MAINSTAY tests/tests
    replace CARGO_BIN_EXE_chaos TODAYS_CHAOS chaos/tests
}

follow_the_upgrade_steps() {
    # Automatic failover no longer acknowledges writes that the archive lacks.
    replace '^failover = "on"$' 'failover = "on" # and, as before:\narchive_ack = "before"' docs/guides
    # A rate can be set only for a user that exists.
    replace '^mainstay protection user_rate.apiserver=off$' 'mainstay user add apiserver --no-password; &' docs/guides
    # A password for a user who was added without one is refused.
    replace 'ignored.expect_exit(0)' 'ignored.expect_exit(1)' tests/tests
    # A recovery uses the newer archive, and a restore finds earlier clusters by itself.
    replace '"The archive has more", "mainstay restore --config"' '"it is used instead"' tests/tests
    replace 'before_recovery.expect_exit(1).stderr.contains("--cluster ")' 'before_recovery.exit == 0' tests/tests
    # The list of lost writes fails if the lost site was started empty.
    replace '^mainstay backup lost-writes$' 'if mainstay backup lost-writes; then true; fi' \
        docs/runbook/lost-site.md
}

# The tests that take commands, configurations or programs from the manual.
TESTS=(manual:: runbook:: example_clients:: event_source:: haproxy:: dev::workflows:: guide::
    nginx_changes_no_name the_examples_run)
# Two demand that the manual lists every command and setting of the binary, and one builds the sources.
LEFT_OUT=(--skip every_command_has_a_curl_example --skip every_cluster_setting_is_in_the_table
    --skip builds_the_programs_from_a_git_url)

run_tests() {
    cargo test --workspace --locked --no-fail-fast --test system --test simulations -- \
        --include-ignored --test-threads 4 "${LEFT_OUT[@]}" "${TESTS[@]}"
}

replace_etcd_under_kubernetes() {
    CARGO_TARGET_DIR=$todays_target scripts/check-kubernetes.sh "$mainstay" guide
}

compile_rust_examples() {
    local package=$CARGO_TARGET_DIR/todays-client crate
    rm -rf "$package" && mkdir -p "$package/tests"
    cp -r crates/client/examples "$today/Cargo.lock" "$package"
    find crates/client/tests -name guide.rs -exec cp {} "$package/tests" \;
    {
        printf '[workspace]\n[package]\nname = "examples"\nedition = "2024"\n'
        printf '[lints.rust]\ndead_code = "allow"\n[dependencies]\n'
        printf 'tokio = { version = "1", features = ["macros", "rt-multi-thread", "time"] }\n'
        for crate in client tls world; do
            printf 'mainstay-%s = { path = "%s" }\n' "$crate" "$today/crates/$crate"
        done
    } >"$package/Cargo.toml"
    # rustup chooses the compiler by the directory, and updating it is an upgrade step.
    (cd "$today" && cargo check --quiet --manifest-path "$package/Cargo.toml" --examples --test guide)
}

use_todays_binaries
follow_the_upgrade_steps
failed=()
for step in compile_rust_examples run_tests replace_etcd_under_kubernetes; do
    "$step" || failed+=("$step")
done
if ((${#failed[@]})); then
    echo "the manual of $commit does not work with today's programs: ${failed[*]}" >&2
    exit 1
fi
echo "the manual of $commit works with today's programs"
