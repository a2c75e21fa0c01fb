#!/usr/bin/env bash
# Measures the console in a browser: the size of its first page, the time to the first paint, and the
# processor time that three nodes spend while it is open.
#
#   scripts/bench-console.sh [--seconds N] [--binary MAINSTAY]
#
# The charts are full, and the page has its largest size, with --seconds 900. It needs chromedriver
# and jq (Debian: chromium-driver, jq), and ends every process that it starts, by process id.

set -euo pipefail

seconds=20
mainstay=""

usage() {
  sed -n '2,/^$/s/^# \{0,1\}//p' "$0" >&2
  exit 2
}

while (($#)); do
  case "$1" in
    --seconds) seconds="${2:?--seconds needs a number}"; shift 2 ;;
    --binary) mainstay="$(realpath "${2:?--binary needs a file}")"; shift 2 ;;
    *) usage ;;
  esac
done

cd "$(dirname "$0")/.."
# shellcheck source=scripts/measuring.sh
source scripts/measuring.sh
trap clean_up EXIT
trap 'exit 130' INT TERM
MAINSTAY_PORT="${MAINSTAY_PORT:-25940}"
build_mainstay

driver="http://127.0.0.1:$((MAINSTAY_PORT + 32))"
drive() { curl -sf --data "$2" "$driver/$1" | jq -r "${3:-empty}"; } # PATH JSON [FILTER]

cpu_ns() { # of all threads of all nodes
  local pid
  for pid in "${mainstay_pids[@]}"; do cat "/proc/$pid"/task/*/schedstat; done |
    awk '{ sum += $1 } END { printf "%.0f", sum }'
}

cpu_percent() {
  local before
  before="$(cpu_ns)"
  sleep "$seconds"
  awk -v ns=$(($(cpu_ns) - before)) -v s="$seconds" 'BEGIN { printf "%.2f", ns / s / 1e7 }'
}

for n in 0 1 2; do start_mainstay_node "$n" "$work"; done
chromedriver "--port=${driver##*:}" >"$work/driver.log" 2>&1 &
running[$!]=1
disown "$!"
wait_for "$mainstay" health --endpoints "$(mainstay_endpoints)"
wait_for curl -sf "$driver/status"
# With the pipe, the browser ends with its driver.
flags=(--headless=new --remote-debugging-pipe --disable-background-networking
  --disable-component-update "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
((EUID != 0)) || flags+=(--no-sandbox)
wanted="$(printf '%s\n' "${flags[@]}" |
  jq -Rn '{capabilities: {alwaysMatch: {"goog:chromeOptions": {args: [inputs]}}}}')"
session="session/$(drive session "$wanted" .value.sessionId)"
closed="$(cpu_percent)"

script='new PerformanceObserver((paints) => arguments[0]([
  paints.getEntries()[0].startTime,
  performance.getEntries().filter((entry) => entry.initiatorType !== "fetch")
    .reduce((sum, entry) => sum + (entry.transferSize ?? 0), 0),
])).observe({type: "paint", buffered: true})'
for _ in 1 2 3 4 5; do
  sleep 1
  drive "$session/url" "{\"url\": \"http://127.0.0.1:$MAINSTAY_PORT/\"}"
  drive "$session/execute/async" "$(jq -n --arg script "$script" '{$script, args: []}')" '.value | @tsv'
done >"$work/loads"
printf 'the page with its files: %d bytes, first paint after %.0f ms (median of 5)\n' \
  "$(cut -f 2 "$work/loads" | worst)" "$(cut -f 1 "$work/loads" | median)"
echo "three nodes use $closed % of a core without the page, and $(cpu_percent) % while it is open"
