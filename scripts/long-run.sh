#!/usr/bin/env bash
# The third tier of tests: what takes too long for CI. All of it must pass before a release.
#
#   scripts/long-run.sh            every part; a failed one does not stop the others
#   scripts/long-run.sh PART...    only these
#
#   tests         the tests in modules called `long_run`, except the planted bugs; some assert
#                 real time, and need a quiet machine
#   properties    the first two tiers of every crate, with a new seed for the property tests
#   plants        every planted bug, with up to 50 seeds until it is detected
#   slow-machine  the first tier beside four busy loops, without and with syncs that take 80 ms longer
#   releases      the tests of compatibility against the real binaries of the releases, and the
#                 upgrades of running clusters from the last one
#   etcd-client   the crate `etcd-client` against real processes, with the lints of its workspace
#   clients       the test suites of the etcd clients for Node.js and Python
#   macos         a type check for macOS on Apple silicon
#   doc           rustdoc for every crate, without warnings
#   swarm         1,000 swarm seeds
#   scenarios     every named scenario with 50 seeds
#   damaged-logs  10,000 seeds of damage to the logs of all three nodes
#   fresh         an hour of all scenarios, with new seeds
#   recovery      recovery times for each kind of fault, as an HTML page
#   jitter        24 simulated hours of 30 % jitter, without an election
#   maintenance   24 simulated hours of restarts, transfers, compactions and changes of members
#   sites         1,000 lost sites with their recovery times, failovers and mistakes
#   failovers     10,000 failovers with everything that a seed can draw for two sites
#   load          an hour of real processes under full load without an election
#   kubernetes    every scenario of scripts/check-kubernetes.sh at its full size, with two API servers
#
# Results and logs go to the directory long-run/.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/test-programs.sh
source scripts/test-programs.sh

PARTS=(tests properties plants slow-machine releases etcd-client clients macos doc swarm scenarios
    damaged-logs fresh recovery jitter maintenance sites failovers load kubernetes)
out=long-run
target=${CARGO_TARGET_DIR:-target}

simulate() { # ARGUMENT...: of `chaos run`
    cargo run --quiet --profile sim --locked -p mainstay-chaos -- run --jobs "$(nproc)" "$@"
}

seeds() { # SCENARIO COUNT [ARGUMENT...]
    simulate --scenario "$1" --seeds "1..$2" --json "$out/$1.json" "${@:3}"
}

run_part() { # NAME
    case "$1" in
        tests)
            local tools failed=0 third_tier=(--ignored long_run:: --skip planted_bugs:: --test-threads 1)
            tools=$(scripts/install-test-tools.sh)
            export PATH=$tools:$PATH MAINSTAY_TEST_NO_SKIP=${MAINSTAY_TEST_NO_SKIP:-1}
            test_crates -- "${third_tier[@]}" || failed=$?
            cargo test-sim --locked --no-fail-fast --test simulations --test system -- "${third_tier[@]}"
            return "$failed"
            ;;
        properties)
            export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-$(date +%s)}
            echo "PROPTEST_RNG_SEED=$PROPTEST_RNG_SEED"
            test_crates -- --include-ignored --skip long_run::
            ;;
        plants) cargo test-sim --test simulations --locked -- --ignored planted_bugs:: ;;
        slow-machine)
            cargo test --workspace --locked --no-run
            for sync_ms in 0 80; do
                scripts/slow-machine.sh "$sync_ms" cargo test --workspace --locked --no-fail-fast
            done
            ;;
        releases)
            local last
            MAINSTAY_RELEASES=run cargo test-sim --test system --locked \
                -- --include-ignored compatibility::
            # The first commit in the changelog's table.
            last=$(scripts/build-release.sh "$(grep -m 1 -oE '\| [0-9a-f]{7,} \|' CHANGELOG.md | tr -d '| ')")
            scripts/check-upgrade.sh "$last"
            scripts/check-upgrade-sites.sh "$last"
            ;;
        etcd-client)
            scripts/etcd-client.sh clippy --all-targets -- --deny warnings
            scripts/etcd-client.sh test
            ;;
        clients)
            scripts/install-test-tools.sh node >/dev/null
            cargo test-sim --locked --no-run --quiet --test system
            scripts/check-clients.sh "$target/sim/mainstay_under_test"
            ;;
        macos) scripts/check-macos.sh ;;
        doc) RUSTDOCFLAGS="--deny warnings" cargo doc --workspace --no-deps --locked --keep-going ;;
        swarm) seeds swarm 1000 ;;
        scenarios) simulate --scenario all --seeds 1..50 --json "$out/scenarios.json" ;;
        damaged-logs) seeds damaged-logs 10000 ;;
        fresh) simulate --for 1h --json "$out/fresh.json" --junit "$out/fresh.xml" ;;
        recovery)
            simulate --scenario all --seeds 1..30 --report "$out/recovery" --json "$out/recovery.json"
            ;;
        # A seed of the scenarios "for an hour" simulates 72 minutes.
        jitter) seeds jitter-for-an-hour 20 ;;
        maintenance) seeds maintenance-for-an-hour 20 ;;
        sites)
            seeds lost-site 1000 --report "$out/sites"
            seeds failovers 1000
            seeds mistakes 1250
            seeds short-permit 200 --report "$out/short-permit"
            seeds short-permit-for-an-hour 20
            ;;
        failovers)
            seeds sites-swarm 350
            seeds sites-swarm-at-three-nodes 100
            seeds sites-without-witness 100
            ;;
        load) scripts/full-load.sh --seconds 3600 --keep-logs "$out/load" ;;
        kubernetes)
            cargo build --release --locked -p mainstay-cli
            scripts/check-kubernetes.sh "$target/release/mainstay" all --api-servers 2 \
                --keep-logs "$out/kubernetes" | tee "$out/kubernetes.txt"
            ;;
    esac
}

for part; do
    if [[ " ${PARTS[*]} " != *" $part "* || $part == *" "* ]]; then
        echo "unknown part $part; there are: ${PARTS[*]}" >&2
        exit 2
    fi
done
mkdir -p "$out"
if (($# == 1)); then
    run_part "$1"
    exit
fi

(($#)) || set -- "${PARTS[@]}"
failed=()
for part; do
    echo "==> $part"
    # In a process of its own, because `set -e` has no effect in a function whose result is tested.
    scripts/long-run.sh "$part" || failed+=("$part")
done
if ((${#failed[@]})); then
    echo "failed: ${failed[*]}" >&2
    exit 1
fi
echo "==> passed: $*"
