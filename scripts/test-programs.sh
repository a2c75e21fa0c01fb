# How `.ci/run` and the long run build and select test programs, so that they share one build. To be
# sourced by bash.
#
# The programs `simulations` and `system` run whole clusters, so the second and third tiers build them
# optimised, with `cargo test-sim`. All other test programs are those that the first tier has built.

# shellcheck shell=bash

# Incremental compilation slows down the first build of a crate.
export CARGO_INCREMENTAL=0
# The compiler's allocator is jemalloc. With huge pages, it takes about a tenth less time.
export MALLOC_CONF=thp:always,metadata_thp:always
export MAINSTAY_TEST_NO_SKIP=${MAINSTAY_TEST_NO_SKIP:-1}

# Runs a cargo command that compiles and lints the workspace in one pass.
linting() { RUSTC_WORKSPACE_WRAPPER=$PWD/.ci/clippy-driver "$@"; }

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
