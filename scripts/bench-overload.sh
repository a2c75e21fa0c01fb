#!/usr/bin/env bash
# Overloads three real nodes, and measures what clients get.
#
#   scripts/bench-overload.sh [--only overload|greedy|light|kills] [--seconds N] [--connections N]
#                             [--binary MAINSTAY] [--keep-logs FOLDER]
#
#   overload   puts are due at three times the capacity (that of 256 clients) for --seconds (60), over
#              --connections (3000), while a lease of 3 s is renewed through each node
#   greedy     a client sends all it can over 1,000 connections, another one 70 puts a second to
#              each node; medians of five rounds for each setting
#   light      an application with 32 connections, alone and beside twelve clients that write once a
#              second; the median of five rounds
#   kills      the Rust client writes 1,000 keys a second, first without faults, then with leaders killed
#
# The nodes run on loopback with default settings and a memory account of 1 GiB. It needs curl 7.84.
# Without --binary the dist profile is built first. The script ends every process that it starts.

set -euo pipefail

sections="light greedy overload kills"
seconds=60
connections=3000
mainstay=""
keep_logs=""

usage() {
  sed -n '2,16s/^# \{0,1\}//p' "$0" >&2
  exit 2
}

while (($#)); do
  case "$1" in
    --only) sections="${2:-}"; [[ "$sections" =~ ^(overload|greedy|light|kills)$ ]] || usage; shift 2 ;;
    --seconds) seconds="${2:?--seconds needs a number}"; shift 2 ;;
    --connections) connections="${2:?--connections needs a number}"; shift 2 ;;
    --binary) mainstay="$(realpath "${2:?--binary needs a file}")"; shift 2 ;;
    --keep-logs) keep_logs="$(realpath -m "${2:?--keep-logs needs a folder}")"; shift 2 ;;
    *) usage ;;
  esac
done

cd "$(dirname "$0")/.."
# shellcheck source=scripts/measuring.sh
source scripts/measuring.sh
logs="$keep_logs"
trap clean_up EXIT
trap 'exit 130' INT TERM
ulimit -n "$(ulimit -Hn)"
MAINSTAY_PORT="${MAINSTAY_PORT:-27390}"
endpoints="$(mainstay_endpoints)"
short=$((seconds / 10 + 2)) # the length of the other measurements
export MAINSTAY_PROTECTION=memory_bytes=1GiB

url() { echo "http://127.0.0.1:$(mainstay_port "$1")$2"; } # NODE PATH
row() { printf '%-62s %10s   %s\n' "$1" "$2" "${3:-}"; }
calculate() { awk "BEGIN { printf \"%.${2:-0}f\", $1 }"; } # EXPRESSION [DECIMALS]
result() { field "$1" <"$work/load.json"; }
term() { "$mainstay" status --endpoints "$endpoints" | sed -n 's/^cluster .* term \([0-9]*\) .*/\1/p'; }
compact() { "$mainstay" compact "$(mainstay_revision)" --endpoints "$endpoints" >/dev/null 2>&1 || true; }

protect() { # KEY=VALUE, on all nodes
  "$mainstay" protection "$1" --endpoints "$endpoints" >"$work/protect.log" 2>&1 ||
    { cat "$work/protect.log" >&2; exit 1; }
}

start_load() { # OPTIONS of mainstay bench
  "$mainstay" bench --endpoints "$endpoints" --output json "$@" >"$work/load.json" 2>"$work/load.log" &
  load=$!
  running[$load]=1
}

await_load() { # compacts meanwhile, so that the history does not fill the memory
  local waited=0
  while kill -0 "$load" 2>/dev/null; do
    sleep 0.5
    ((++waited % 8)) || compact
  done
  unset "running[$load]"
  [[ -s "$work/load.json" ]] || { cat "$work/load.log" >&2; exit 1; }
}

measure() { start_load "$@" && await_load; }

overload() {
  local capacity before n holders=() alive=0 peak
  measure --clients 256 --warm-up 3s --seconds "$short"
  capacity="$(calculate "$(result throughput)")"
  before="$(term)"
  for n in 0 1 2; do
    curl -fsS -o /dev/null --json "{\"ttl_ms\":3000,\"id\":\"1$n\"}" "$(url "$n" /v1/leases)"
    # The fragment, which is not sent, repeats the request on one connection.
    curl -s -X POST --rate 1/s "$(url "$n" "/v1/leases/1$n/keep-alive#[1-$((seconds + 60))]")" >/dev/null &
    holders+=($!)
    running[$!]=1
  done
  measure --clients "$connections" --rate $((3 * capacity)) --seconds "$seconds"
  row "capacity, puts per second" "$capacity"
  row "three times that for $seconds s: goodput, % of the capacity" \
    "$(calculate "100 * $(result throughput) / $capacity")" ">= 90"
  row "  refused or failed" "$(result failed)"
  for n in 0 1 2; do
    if curl -fs -o /dev/null "$(url "$n" "/v1/leases/1$n")"; then alive=$((alive + 1)); fi
    end_process "${holders[$n]}"
  done
  measure --clients 256 --seconds "$short"
  row "  in the $short s afterwards, % of the capacity" \
    "$(calculate "100 * $(result throughput) / $capacity")" ">= 95"
  row "  leases alive" "$alive" 3
  row "  elections" $(($(term) - before)) 0
  peak="$(for n in "${mainstay_pids[@]}"; do awk '/VmHWM/ { print $2 }' "/proc/$n/status"; done | worst)"
  row "  peak memory of a node, MiB" $((peak / 1024)) "<= 1024"
}

light_puts() { # SECONDS: the status and the seconds of each put of a client with an address of its own
  local n
  for n in 0 1 2; do
    timeout "$1" stdbuf -oL curl -s --interface 127.0.0.2 --rate 70/s -X PUT -d value -o /dev/null \
      -w '%{http_code} %{time_total}\n' "$(url "$n" "/v1/kv/light/[1-$((70 * $1))]")" &
  done | cat
}

p99_ms() { # of the lines of light_puts; a failed put counts as 5 s
  awk '{ print $1 == 200 ? 1000 * $2 : 5000 }' | sort -g |
    awk '{ v[NR] = $1 } END { printf "%.2f\n", NR ? v[int(NR * 0.99) + 1] : 5000 }'
}

greedy() {
  local setting
  for setting in client_concurrency={default,256}; do
    protect "$setting"
    rm -f "$work"/{puts,light,greedy,rate}
    for _ in 1 2 3 4 5; do
      start_load --clients 1000 --warm-up 2s --seconds 3
      light_puts 2 >>"$work/puts" # its warm-up
      light_puts 3 | tee -a "$work/puts" | p99_ms >>"$work/light"
      await_load
      result p99 >>"$work/greedy"
      result throughput >>"$work/rate"
    done
    row "p99 of a light client / a greedy one, $setting" \
      "$(calculate "$(median_ratio "$work"/{light,greedy})" 2)" \
      "<= 1; $(median <"$work/light") ms; the greedy one got $(calculate "$(median <"$work/rate")")/s"
    row "  puts of the light client refused or failed" "$(awk '$1 != 200' "$work/puts" | wc -l)" 0
    protect "${setting%=*}=default"
    compact
  done
}

light() {
  local n writers
  rm -f "$work"/{alone,beside}
  for _ in 1 2 3 4 5; do
    measure --clients 32 --warm-up 2s --seconds 3
    result throughput >>"$work/alone"
    writers=()
    for n in {2..13}; do
      curl -s --interface "127.0.0.$n" --rate 1/s -X PUT -d value "$(url 0 "/v1/kv/light/$n#[1-60]")" >/dev/null &
      writers+=($!)
      running[$!]=1
    done
    measure --clients 32 --warm-up 2s --seconds 3
    result throughput >>"$work/beside"
    for n in "${writers[@]}"; do end_process "$n"; done
  done
  row "an application beside twelve light clients, % of its rate" \
    "$(calculate "100 * $(median_ratio "$work"/{beside,alone})")" ">= 90"
}

kills() {
  local leader steady=(--mode checked --clients 64 --rate 1000)
  measure "${steady[@]}" --seconds $((2 * short))
  row "1,000 writes per second without faults: errors, %" \
    "$(calculate "100 * $(result failed) / ($(result operations) + $(result failed))" 3)" "< 0.01"
  start_load "${steady[@]}" --seconds $((4 * short))
  for _ in 1 2 3; do
    sleep $((short - 1))
    for _ in {1..20}; do # the last election may still be running
      leader="$(mainstay_leader || true)"
      [[ -z "$leader" ]] || break
      sleep 0.5
    done
    end_process "${mainstay_pids[$leader]}" KILL
    sleep 1
    start_mainstay_node "$leader" "$work"
  done
  await_load
  row "  with three leaders killed in $((4 * short)) s: p95, ms" "$(result p95)" "< 500"
  row "  failed, lost, applied twice" "$(result failed), $(result lost), $(result took_effect_twice)"
}

build_mainstay
for n in 0 1 2; do start_mainstay_node "$n" "$work"; done
"$mainstay" bench --endpoints "$endpoints" --mode first-write >/dev/null
sleep 3 # the first election may take several terms
printf '%s; %s cores, Linux %s, %s\n' "$("$mainstay" --version)" "$(nproc)" "$(uname -r)" "$(date -u +%F)"
row "" measured wanted
for section in $sections; do "$section"; done
