#!/usr/bin/env bash
# Runs that take too long for CI. They write results and logs into the directory long-run/.
#
#   scripts/long-run.sh swarm       1,000 swarm seeds
#   scripts/long-run.sh scenarios   every named scenario with 50 seeds
#   scripts/long-run.sh damaged-logs  10,000 seeds of damage to the logs of all three nodes
#   scripts/long-run.sh fresh       an hour of all scenarios, with new seeds
#   scripts/long-run.sh plants      every planted bug, with up to 50 seeds until it is detected
#   scripts/long-run.sh recovery    recovery times for each kind of fault, as an HTML page
#   scripts/long-run.sh jitter      24 simulated hours of 30 % jitter, without an election
#   scripts/long-run.sh maintenance 24 simulated hours of restarts, transfers, compactions and
#                                   changes of members
#   scripts/long-run.sh sites       1,000 lost sites with their recovery times, failovers and mistakes
#   scripts/long-run.sh failovers   10,000 failovers with everything that a seed can draw for two sites
#   scripts/long-run.sh load        an hour of real processes under full load without an election
#   scripts/long-run.sh kubernetes  every scenario of scripts/check-kubernetes.sh at its full size,
#                                   with two API servers
set -euo pipefail
cd "$(dirname "$0")/.."

jobs=$(nproc)
out=long-run
mkdir -p "$out"
case "${1:-}" in
    load) ;;
    kubernetes) cargo build --release --locked -p mainstay-cli ;;
    *) cargo build --release --locked -p mainstay-chaos ;;
esac
target=${CARGO_TARGET_DIR:-target}
chaos=$target/release/chaos

case "${1:-}" in
    swarm)
        "$chaos" run --scenario swarm --seeds 1..1000 --jobs "$jobs" --json "$out/swarm.json"
        ;;
    scenarios)
        "$chaos" run --scenario all --seeds 1..50 --jobs "$jobs" --json "$out/scenarios.json"
        ;;
    damaged-logs)
        "$chaos" run --scenario damaged-logs --seeds 1..10000 --jobs "$jobs" \
            --json "$out/damaged-logs.json"
        ;;
    plants)
        cargo test --release --locked -p mainstay-chaos --test simulations planted_bugs -- --ignored --nocapture
        ;;
    recovery)
        "$chaos" run --scenario all --seeds 1..30 --report "$out/recovery" --json "$out/recovery.json"
        ;;
    fresh)
        "$chaos" run --for 1h --jobs "$jobs" --json "$out/fresh.json" --junit "$out/fresh.xml"
        ;;
    jitter)
        # Twenty times 72 minutes.
        "$chaos" run --scenario jitter-for-an-hour --seeds 1..20 --jobs "$jobs" \
            --json "$out/jitter.json"
        ;;
    maintenance)
        "$chaos" run --scenario maintenance-for-an-hour --seeds 1..20 --jobs "$jobs" \
            --json "$out/maintenance.json"
        ;;
    sites)
        "$chaos" run --scenario lost-site --seeds 1..1000 --report "$out/sites"
        "$chaos" run --scenario failovers --seeds 1..1000 --jobs "$jobs" --json "$out/failovers.json"
        "$chaos" run --scenario mistakes --seeds 1..1250 --jobs "$jobs" --json "$out/mistakes.json"
        "$chaos" run --scenario short-permit --seeds 1..200 --report "$out/short-permit"
        # Twenty times 72 minutes.
        "$chaos" run --scenario short-permit-for-an-hour --seeds 1..20 --jobs "$jobs"
        ;;
    failovers)
        "$chaos" run --scenario sites-swarm --seeds 1..350 --jobs "$jobs" --json "$out/sites-swarm.json"
        "$chaos" run --scenario sites-swarm-at-three-nodes --seeds 1..100 --jobs "$jobs" \
            --json "$out/sites-swarm-at-three-nodes.json"
        "$chaos" run --scenario sites-without-witness --seeds 1..100 --jobs "$jobs" \
            --json "$out/sites-without-witness.json"
        ;;
    load)
        scripts/full-load.sh --seconds 3600 --keep-logs "$out/load"
        ;;
    kubernetes)
        scripts/check-kubernetes.sh "$target/release/mainstay" all --api-servers 2 \
            --keep-logs "$out/kubernetes" | tee "$out/kubernetes.txt"
        ;;
    *)
        echo "which long run? there are swarm, scenarios, fresh, damaged-logs, plants, recovery, jitter, maintenance, sites, failovers, load, kubernetes" >&2
        exit 2
        ;;
esac
