#!/usr/bin/env bash
# Builds the `mainstay` binary of an earlier release from the Git history, and prints its path.
#
#   scripts/build-release.sh COMMIT
#
# The binary is not measured, so it is built without optimisation. Sources and build are kept in
# target/releases/COMMIT, so a second call returns immediately.
set -euo pipefail
cd "$(dirname "$0")/.."

commit=${1:?name the commit of a release; CHANGELOG.md lists them}
release=$(realpath -m "${CARGO_TARGET_DIR:-target}/releases/$commit")

if [[ ! -d $release ]]; then
    rm -rf "$release.partial" && mkdir -p "$release.partial"
    git archive "$commit" | tar -x -m -C "$release.partial"
    mv "$release.partial" "$release"
fi
cd "$release"
# With `--workspace`, the release's tests can use the same build.
CARGO_TARGET_DIR=target CARGO_INCREMENTAL=0 cargo build --quiet --locked --workspace --bin mainstay
echo "$release/target/debug/mainstay"
