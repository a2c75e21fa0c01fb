#!/usr/bin/env bash
# Computes the availability for writes: measured outage per fault, times stated rates of faults.
#
#   scripts/availability.sh [--seeds N] [--rounds N] [--binary MAINSTAY] [--chaos CHAOS]
#
# The rates: each of three nodes fails once in 720 hours, and all are restarted in turn once a week.
# The outages come from the simulator's random faults (--seeds, 40) and from three real nodes
# (bench.sh failover, --rounds, 5). Every failure counts as the longest outage that any single fault
# caused, and every restart as the longest transfer of leadership. A lost majority is not measured:
# it is shown separately, for independent failures that take an hour to repair.
# Programs that are not given are built first.

# shellcheck source=scripts/measuring.sh
source "$(dirname "$0")/measuring.sh"
seeds=40 rounds=5 chaos=""
read_options "$@"
build_mainstay
[[ -n "$chaos" ]] || chaos="$(build mainstay-chaos chaos)"

"$chaos" run --scenario swarm --seeds "1..$seeds" --jobs "$(nproc)" --json "$work/runs.json" >&2
# Its second program is only for stalled disks, which the simulator covers here.
scripts/bench.sh failover --binary "$mainstay" "$mainstay" --rounds "$rounds" \
  --only "kill transfer freeze" >"$work/real"

real() { grep -E "^($1)" "$work/real" | cut -c54- | awk '{ print $2 }' | worst; } # ROWS of the table
simulated="$(tr ',' '\n' <"$work/runs.json" | tr -d ' ' | field longest_recovery_ms | worst)"
failure="$(real 'kill -9|leader frozen')"
transfer="$(real 'planned transfer')"

awk -v simulated="${simulated:?no simulated fault struck alone; use more seeds}" \
  -v failure="$failure" -v transfer="$transfer" '
  function row(title, count, ms) {
    printf "%-32s %10.1f %10d %12.1f\n", title, count, ms, count * ms / 1000
    down += count * ms / 1000
  }
  BEGIN {
    hours = 365 * 24
    printf "longest outage after one fault: %d ms simulated, %d ms on real nodes\n\n", simulated, failure
    printf "%-32s %10s %10s %12s\n", "", "a year", "ms each", "s a year"
    row("a node fails", 3 * hours / 720, simulated > failure ? simulated : failure)
    row("a node is restarted", 3 * hours / 168, transfer)
    share = down / (hours * 3600)
    printf "\navailability: %.5f %% (wanted: 99.999 %%)\n", 100 * (1 - share)
    away = 1 / 721
    printf "with overlapping failures of an hour each: %.5f %%\n", 100 * (1 - share - 3 * away ^ 2 + 2 * away ^ 3)
  }'
