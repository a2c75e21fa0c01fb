#!/usr/bin/env bash
# Builds the `mainstay` binary of an earlier release from the Git history, and prints its path.
#
#   scripts/build-release.sh COMMIT
#
# The binary is only asked for answers, not measured, so it is built with today's unoptimised profile.
# It is kept in target/releases, so a second call returns immediately.
set -euo pipefail
cd "$(dirname "$0")/.."

commit=${1:?name the commit of a release; CHANGELOG.md lists them}
releases=$(realpath -m "${CARGO_TARGET_DIR:-target}/releases")
binary=$releases/mainstay-$commit

if [[ ! -x $binary ]]; then
    # Outside this repository, because Cargo would also read the configuration of parent directories.
    source=$(mktemp -d)
    trap 'rm -rf "$source"' EXIT
    git archive "$commit" | tar -x -m -C "$source"
    # The profiles are the last sections of each manifest. A release's own would optimise single
    # packages, and would keep the releases from sharing their compiled dependencies.
    {
        git show "$commit:Cargo.toml" | sed '/^\[profile\./,$d'
        sed -n '/^\[profile\./,$p' Cargo.toml
    } >"$source/Cargo.toml"
    (
        cd "$source"
        CARGO_TARGET_DIR=$releases/build CARGO_INCREMENTAL=0 \
            cargo build --quiet --locked -p mainstay-cli --bin mainstay
    )
    mv "$releases/build/debug/mainstay" "$binary"
fi
echo "$binary"
