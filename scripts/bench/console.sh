# Measures the console in a browser: the size of its first page, the time to the first paint, and the
# processor time that three nodes spend while it is open.
#
#   scripts/bench.sh console [--seconds N] [--binary MAINSTAY]
#
# The charts are full, and the page has its largest size, with --seconds 900. It needs chromedriver
# and jq (Debian: chromium-driver, jq).

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

seconds=20
read_options "$@"
use_ports 25940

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

start_cluster
daemon "$work/driver.log" chromedriver "--port=${driver##*:}"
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
