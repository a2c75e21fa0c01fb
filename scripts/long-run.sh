#!/usr/bin/env bash
# Runs the third tier of tests, which is too long for CI. It must pass before a release.
#
#   scripts/long-run.sh [--minutes N] [--binary MAINSTAY] [--seed N] [PART...]
#
#   --minutes N         the time budget; by default 100, or the usual minutes of the named parts
#   --binary MAINSTAY   the binary for the last release's manual, the upgrades, etcd's clients,
#                       Kubernetes and the load test; by default that of the profile `sim`
#   --seed N            repeats the property tests, the layouts and the order of an earlier run
#
# The budget begins after `.ci/run build`. A failed part does not stop the others. The summary, the
# logs and the reports go to the directory long-run/. See docs/internals/testing.md#the-long-run.
set -euo pipefail

scripts=$(dirname "$0")
# shellcheck source=scripts/test-programs.sh
source "$scripts/test-programs.sh"
# shellcheck source=scripts/long-run/runner.sh
source "$scripts/long-run/runner.sh"
# shellcheck source=scripts/long-run/parts.sh
source "$scripts/long-run/parts.sh"

reject() { # MESSAGE
    echo "$1; nothing was run" >&2
    exit 2
}

print_help() {
    local name
    sed -n '2,/^set /s/^# \{0,1\}//p' "$0"
    printf '\nThe parts, with their usual minutes:\n'
    for name in "${parts[@]}"; do printf '  %-17s%2d\n' "$name" "${usual_minutes[$name]}"; done
}

minutes="" mainstay="" seed=$(date +%s) named=()
while (($#)); do
    case "$1" in
        --help) print_help; exit ;;
        --minutes)
            [[ ${2:-} =~ ^[1-9][0-9]{0,3}$ ]] || reject "--minutes needs a number from 1 to 9999"
            minutes=$2
            shift
            ;;
        --seed)
            [[ ${2:-} =~ ^[1-9][0-9]{0,17}$ ]] || reject "--seed needs a positive number of up to 18 digits"
            seed=$2
            shift
            ;;
        --binary)
            [[ -f ${2:-} && -x $2 ]] || reject "--binary needs an executable file"
            mainstay=$(realpath "$2")
            shift
            ;;
        *)
            [[ -n $1 && -n ${usual_minutes[$1]:-} ]] || reject "\"$1\" is no part or option that --help lists"
            named+=("$1")
            ;;
    esac
    shift
done
((${#named[@]})) || named=("${parts[@]}")

cd "$scripts/.."
.ci/run build
built=$(realpath "${CARGO_TARGET_DIR:-target}/sim")
mainstay=${mainstay:-$built/mainstay_under_test}
chaos=$built/chaos

out=long-run
mkdir -p "$out"
: >"$out/summary.txt"
report "The long run of $("$mainstay" --version) on $(nproc) cores, with --seed $seed"
run_parts "${minutes:-$(usual_minutes_of "${named[@]}")}" "${named[@]}"
