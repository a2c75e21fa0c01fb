# Selects the test programs of the second and third tiers; to be sourced by bash.
#
# The programs `simulations` and `system` run whole clusters, so these tiers build them optimised,
# with `cargo test-sim`. All other test programs are those that the first tier has built.

# shellcheck shell=bash

# Runs `cargo test` for all test programs except `simulations` and `system`. They are named one by
# one, because `--exclude` would change the features of dependencies, which are then compiled again.
test_crates() { # ARGUMENT...: of `cargo test`
    local names name programs=(--lib)
    names=$(cargo metadata --no-deps --format-version 1 | python3 -c '
import json, sys
targets = (it for package in json.load(sys.stdin)["packages"] for it in package["targets"])
print(*{it["name"] for it in targets if it["kind"] == ["test"]} - {"simulations", "system"})') || return
    for name in $names; do programs+=(--test "$name"); done
    cargo test --workspace --locked --no-fail-fast "${programs[@]}" "$@"
}
