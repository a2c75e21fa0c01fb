#!/usr/bin/env bash
# Measures Mainstay against etcd on this machine, in one run, and prints a table of ratios.
#
#   scripts/bench-vs-etcd.sh ETCD_BINARY [--rounds N] [--seconds N] [--only SECTIONS]
#                            [--profiled | --built DIRECTORY] [--earlier MAINSTAY]
#
# Both systems run three nodes on loopback with default flags and data in a temporary directory. Each
# gets load through its own API; the generator's CPU time is printed. They are measured in turns,
# each alone on the machine, and the table has medians. SECTIONS are words of "load memory failover
# start api clients watchers" (default: all). The last three use etcd's API and one generator for
# both systems; that of clients is the public crate etcd-client, as ordinary programs use it.
# --profiled measures the program as it is shipped, built by scripts/build-dist.sh; --built uses the
# directory that such a build has printed; otherwise the profile release is built. --earlier lets an
# earlier version take turns, too, and prints a second table against it.

# shellcheck source=scripts/measuring.sh
source "$(dirname "$0")/measuring.sh"
rounds=3 seconds=10 only="load memory failover start api clients watchers"
etcd="" profiled="" built="" earlier=""
operands=etcd read_options "$@"
[[ -n "$etcd" ]] || usage
[[ -x "$etcd" ]] || { echo "There is no etcd at $etcd; scripts/install-test-tools.sh installs one." >&2; exit 2; }
use_ports 24790
# One system runs at a time: `side`, with its data in `directory`. All use the same ports.
sides=(etcd mainstay ${earlier:+earlier})

start_node() { # N
  local n cluster="" client peer
  [[ "$side" == etcd ]] || { start_mainstay_node "$1" "$directory" "${!side}"; return; }
  for n in 0 1 2; do cluster+="${cluster:+,}$(founder "$n" | sed 's|=|=http://|')"; done
  client="$(mainstay_url "$1" "")" peer="http://$(founder "$1" | cut -d= -f2)"
  daemon "$directory/m$1.log" "$etcd" --name "m$1" --data-dir "$directory/m$1" \
    --listen-client-urls "$client" --advertise-client-urls "$client" --listen-peer-urls "$peer" \
    --initial-advertise-peer-urls "$peer" --initial-cluster "$cluster" --initial-cluster-state new
  mainstay_pids[$1]=$!
}

# Sends a load through the API of the system, or through etcd's if `api` says so.
generate() { # MODE OPTION...
  if [[ "$side" == etcd || "${api:-}" == etcd ]]; then set -- "$@" --api etcd --timeout 30s; fi
  bench --warm-up 0s --mode "$@"
}

generate_with_etcd_client() { "$etcd_client" --endpoints "$MAINSTAY_ENDPOINTS" --mode "$@"; }
fill() { generate put --seconds 0 --preload --keys "$1" --value-size "$2" >/dev/null; } # KEYS BYTES

leader() { # its number, from 0
  local n
  [[ "$side" == etcd ]] || { mainstay_leader; return; }
  for n in 0 1 2; do
    [[ "$(curl -s "$(mainstay_url "$n" /metrics)")" != *"etcd_server_is_leader 1"* ]] || { echo "$n"; return; }
  done
  fail "no node of etcd reports that it leads"
}

# Calls the function for each system in turn, on three new nodes that have acknowledged a write.
on_each_side() { # ROUNDS FUNCTION
  local round side directory n pid began
  for round in $(seq "$1"); do
    echo "$2: round $round of $1" >&2
    for side in "${sides[@]}"; do
      directory="$work/$2-$side-$round" began="$(now_ms)"
      mkdir "$directory"
      for n in 0 1 2; do start_node "$n"; done
      generate first-write --clients 1 >/dev/null
      "$2"
      kill -TERM "${mainstay_pids[@]}"
      for pid in "${mainstay_pids[@]}"; do end_process "$pid"; done
    done
  done
}

run() { # NAME MODE OPTION...: stores the figures of a load in $work/SIDE.NAME.*
  measure "$side.$1" "${generator:-generate}" "${@:2}" --seconds "$seconds" --value-size 256
  printf '  %-9s %-12s %9.0f/s  p50 %7.2f ms  p99 %7.2f ms  nodes %6.2f CPU-s/100k  failed %s\n' \
    "$side" "$1" "$(result throughput)" "$(result p50)" "$(result p99)" \
    "$(calculate "$(tail -1 "$work/$side.$1.cpu") / 10" 2)" "$(result failed)" >&2
}

# ---- sections -----------------------------------------------------------------------------------

section_load() { on_each_side "$rounds" own_api; }
own_api() {
  fill 100000 256
  run put put --clients 256 --keys 100000
  run get get --clients 256 --keys 100000
  run put1 put --clients 1 --keys 100000
}

section_memory() { on_each_side 1 memory; }
memory() {
  fill 1000000 16
  sleep 10 # so that garbage from the preload is collected before the measurement
  memory_mib VmRSS "${mainstay_pids[@]}" | awk '{ sum += $1 } END { printf "%.0f", sum / NR }' >"$work/$side.memory"
  echo "  $side holds 1,000,000 keys in $(<"$work/$side.memory") MiB a node" >&2
}

section_failover() { on_each_side 1 failover; }
failover() {
  local kill node
  for kill in $(seq 10); do
    node="$(leader)"
    generate failover --kill-pid "${mainstay_pids[$node]}" | field failover_ms >>"$work/$side.failover"
    end_process "${mainstay_pids[$node]}"
    start_node "$node"
    sleep 3 # until the restarted node has caught up
    echo "  $side round $kill: $(tail -1 "$work/$side.failover") ms" >&2
  done
}

# Founders poll each other, so single starts differ by multiples of that interval.
section_start() { on_each_side 15 start_time; }
start_time() { echo $(($(now_ms) - began)) >>"$work/$side.start"; }

section_api() { api=etcd on_each_side "$rounds" etcd_api; }
etcd_api() {
  fill 100000 256
  run api-put put --clients 256
  run api-get get --clients 256
  run api-rate put --clients 64 --rate 1000
  run api-watch watch --clients 100 --writers 64
}

# 256 programs with a connection each; then 100 watches on streams of their own while one writes.
section_clients() { api=etcd generator=generate_with_etcd_client on_each_side "$rounds" clients; }
clients() {
  fill 100000 256
  run clients-put put --clients 256
  run clients-get get --clients 256
  run clones-put put --clients 256 --connections 3
  run clones-get get --clients 256 --connections 3
  run clients-watch watch --clients 1 --watchers 100
}

# 10,000 watchers of one key each on one node, with and without a watcher of all keys that never
# reads.
section_watchers() { api=etcd MAINSTAY_ENDPOINTS="$(mainstay_endpoints 1)" on_each_side "$rounds" watchers; }
watchers() {
  local deaf
  for deaf in 0 1; do
    run "watchers-$deaf" watch --clients 10000 --writers 64 --rate 1000 --streams 100 \
      --one-key-each --deaf "$deaf"
    memory_mib VmHWM "${mainstay_pids[0]}" >>"$work/$side.watchers-$deaf.memory"
    echo "  $side at most $(tail -n 1 "$work/$side.watchers-$deaf.memory") MiB" >&2
  done
}

# ---- the table ----------------------------------------------------------------------------------

row() { # TITLE FILE WANTED DECIMALS [STATISTIC]: a figure of `other` and of Mainstay, and their ratio
  local wanted=""
  [[ "$other" != etcd ]] || wanted="$3"
  awk -v title="$1" -v e="$(of "$other.$2" "${5:-}")" -v m="$(of "mainstay.$2" "${5:-}")" -v wanted="$wanted" \
    "BEGIN { printf \"%-38s %10.$4f %10.$4f %7.2f  %s\\n\", title, e, m, (e > 0 ? m / e : 0), wanted }"
}

cpu_seconds() { calculate "$(median) / 10" 4; } # for 100,000 operations, from microseconds for one

rows() { # NAME TITLE WANTED-RATE [WANTED-CPU [WANTED-P99]]: the figures stored by `run`
  row "$2/s" "$1.throughput" "$3" 0
  row "  p99 ms" "$1.p99" "${5:-}" 2
  row "  nodes' CPU s per 100,000" "$1.cpu" "${4:-}" 2 cpu_seconds
  row "  generator's CPU s per 100,000" "$1.cpu_seconds_per_100000" "" 2
}

table() { # SIDE: the one that Mainstay is compared with
  local other="$1" name
  printf '\n%s; %s\n' "$("${!other}" --version | head -1)" "$(machine)"
  printf '%-38s %10s %10s %7s  %s\n' "" "$other" mainstay ratio wanted
  if [[ -e "$work/etcd.put.cpu" ]]; then
    rows put "puts, 256 clients" ">= 3" "<= 0.25"
    row "put, 1 client, p50 ms" put1.p50 "<= 1" 2
    rows get "linearizable gets, 256 clients" ">= 3"
  fi
  if [[ -e "$work/mainstay.memory" ]]; then
    row "MiB a node, 1,000,000 small keys" memory "<= 0.5" 0
  fi
  if [[ -e "$work/mainstay.failover" ]]; then
    row "kill -9 to next write, median ms" failover "< 800 ms" 0
    row "  worst of 10" failover "" 0 worst
  fi
  if [[ -e "$work/mainstay.start" ]]; then
    row "start to first write, median ms" start "< 1000 ms" 0
  fi
  if [[ -e "$work/mainstay.api-put.cpu" ]]; then
    echo "through etcd's API, one generator for both"
    rows api-put "puts, 256 clients" ">= 2.5" "<= 0.33"
    rows api-get "linearizable gets, 256 clients" ">= 2" "<= 0.33"
    rows api-rate "puts at 1,000" "" "" "<= 0.5"
    rows api-watch "events, 100 watchers, 64 writers" ">= 2" "<= 0.33"
  fi
  if [[ -e "$work/mainstay.clients-put.cpu" ]]; then
    echo "through the crate etcd-client, as ordinary programs use it"
    rows clients-put "puts, 256 clients" "" "<= 0.22"
    rows clients-get "linearizable gets, 256 clients" "" "<= 0.24"
    rows clones-put "puts, the same on 3 connections" "" "<= 0.22"
    rows clones-get "gets, the same on 3 connections" "" "<= 0.24"
    rows clients-watch "events, 100 watchers, 1 writer" "" "<= 0.35"
  fi
  if [[ -e "$work/mainstay.watchers-0.cpu" ]]; then
    for name in 0 1; do
      rows "watchers-$name" "events, 10,000 watchers, $name deaf" ""
      row "  MiB at most" "watchers-$name.memory" "" 0
    done
  fi
  for name in "$work"/*.failed "$work"/*.missing; do
    awk -v name="$(basename "$name")" '{ sum += $1 } END { if (sum) print "  " name ": " sum }' "$name"
  done
}

prepare() {
  [[ -n "$built" || -z "$profiled" ]] || built="$(scripts/build-dist.sh)"
  mainstay="${built:+$built/mainstay}"
  build_mainstay
  if [[ " $only " == *" clients "* ]]; then
    scripts/etcd-client.sh build --quiet --release --bin mainstay-etcd-client-load
    etcd_client="${CARGO_TARGET_DIR:-target}/etcd-client/release/mainstay-etcd-client-load"
  fi
}

run_sections "$only" prepare
table etcd
[[ -z "$earlier" ]] || table earlier
