# Measures Mainstay against etcd on this machine, in one run, and prints a table of ratios.
#
#   scripts/bench.sh vs-etcd ETCD_BINARY [--rounds N] [--seconds N] [--only SECTIONS]
#                            [--large-mb N] [--idle-seconds N] [--watches N]
#                            [--profiled | --built DIRECTORY | --binary MAINSTAY] [--earlier MAINSTAY]
#
# Both systems run three nodes on loopback with default flags and data in a temporary directory. Each
# gets load through its own API; the generator's CPU time is printed. They are measured in turns,
# each alone on the machine, and the table has medians. SECTIONS are words of "load memory start
# idle quiet api clients watchers large watches" (default: all). The last six use etcd's API
# and one generator for both systems; that of clients is the public crate etcd-client, as ordinary
# programs use it. quiet measures a new cluster at rest and at 100 requests a second. large stores
# 2,000 MB in values of 10 kB under a raised quota, idle counts the bytes that each system writes in
# 60 s, and watches opens 100,000 on one node; these three run once.
# --profiled measures the program as it is shipped, built by scripts/build-dist.sh; --built uses the
# directory that such a build has printed; otherwise the profile release is built. --earlier lets an
# earlier version take turns, too, and prints a second table against it.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

rounds=3 seconds=10 only="load memory start idle quiet api clients watchers large watches"
large_mb=2000 idle_seconds=60 watches=100000
etcd="" profiled="" built="" earlier=""
operands=etcd read_options "$@"
[[ -n "$etcd" ]] || usage
[[ -x "$etcd" ]] || { echo "There is no etcd at $etcd; scripts/install-test-tools.sh installs one." >&2; exit 2; }
use_ports 24790
# One system runs at a time: `side`, with its data in `directory`. All use the same ports.
sides=(etcd mainstay ${earlier:+earlier})

# Sends a load through the API of the system, or through etcd's if `api` says so.
generate() { # MODE OPTION...
  if [[ "$side" == etcd || "${api:-}" == etcd ]]; then set -- "$@" --api etcd --timeout 30s; fi
  bench --warm-up 0s --mode "$@"
}

generate_with_etcd_client() { "$etcd_client" --endpoints "$MAINSTAY_ENDPOINTS" --mode "$@"; }
fill() { generate put --seconds 0 --preload --keys "$1" --value-size "$2" >/dev/null; } # KEYS BYTES

leader() { # its number, from 0
  local n
  [[ "$side" == etcd ]] || { await_health; mainstay_leader; return; }
  for n in 0 1 2; do
    [[ "$(curl -s "$(mainstay_url "$n" /metrics)")" != *"etcd_server_is_leader 1"* ]] || { echo "$n"; return; }
  done
  fail "no node of etcd reports that it leads"
}

# Calls the function for each system in turn, on three new nodes that have acknowledged a write.
on_each_side() { # ROUNDS FUNCTION
  local round side directory pid began
  for round in $(seq "$1"); do
    echo "$2: round $round of $1" >&2
    for side in "${sides[@]}"; do
      directory="$work/$2-$side-$round" began="$(now_ms)"
      mkdir "$directory"
      start_founders "$side" "$directory"
      generate first-write --clients 1 >/dev/null
      "$2"
      kill -TERM "${mainstay_pids[@]}"
      for pid in "${mainstay_pids[@]}"; do end_process "$pid"; done
      rm -rf "$directory"
    done
  done
}

run() { # NAME MODE OPTION...: stores the figures of a load in $work/SIDE.NAME.*
  measure "$side.$1" "${generator:-generate}" "${@:2}" --seconds "$seconds" --value-size "${bytes:-256}"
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

# Founders poll each other, so single starts differ by multiples of that interval.
section_start() { on_each_side 15 start_time; }
start_time() { echo $(($(now_ms) - began)) >>"$work/$side.start"; }

# Only Mainstay has the probe of the disk, so etcd runs once.
section_idle() {
  MAINSTAY_DISK_PROBE=false on_each_side 1 idle
  local sides=("${sides[@]:1}")
  name=idle-probe on_each_side 1 idle
  cp "$work/etcd.idle.bytes" "$work/etcd.idle-probe.bytes"
}

idle() {
  local bytes file="$work/$side.${name:-idle}"
  # Mainstay's error budget records the first write within a minute, and its probe backs off.
  if [[ "$side" == etcd ]]; then sleep 5; else sleep 65; fi
  bytes="$(written_bytes "${mainstay_pids[@]}")"
  sleep "$idle_seconds"
  calculate "($(written_bytes "${mainstay_pids[@]}") - $bytes) / 3 * 60 / $idle_seconds" >"$file.bytes"
  echo "  $side: $(<"$file.bytes") B a minute for each node" >&2
}

section_quiet() { api=etcd on_each_side "$rounds" quiet; }
quiet() {
  idle_cpu_ms "$seconds" >>"$work/$side.quiet.cpu"
  calculate "$(written_bytes "${mainstay_pids[@]}") / 2 ^ 20" 2 >>"$work/$side.quiet.mib"
  echo "  $side idle: $(tail -n 1 "$work/$side.quiet.cpu") ms of CPU a second" >&2
  run quiet-put put --clients 3 --rate 100 --keys 100
  run quiet-get get --clients 3 --rate 100 --keys 100
}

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

section_large() {
  local quota=$((large_mb * 2000000 + 4 * 2 ** 30))
  api=etcd ETCD_QUOTA_BACKEND_BYTES=$quota MAINSTAY_QUOTA_BYTES=$quota on_each_side 1 large
}

large() {
  local keys=$((large_mb * 100)) node began
  began="$(now_ms)"
  fill "$keys" 10000
  calculate "$keys * 1000 / ($(now_ms) - $began)" >"$work/$side.large.fill"
  sleep 5 # so that followers catch up, and garbage is collected
  memory_mib RssAnon "${mainstay_pids[@]}" | worst >"$work/$side.large.memory"
  node=$((($(leader) + 1) % 3)) began="$(now_ms)"
  end_process "${mainstay_pids[$node]}" KILL
  start_founder "$node" "$side" "$directory"
  poll=0.02 wait_for has_key "$node" bench/00000000
  echo $(($(now_ms) - began)) >"$work/$side.large.restart"
  echo "  $side: $(<"$work/$side.large.memory") MiB, first read after $(<"$work/$side.large.restart") ms" >&2
  bytes=10000 run large-put put --clients 64 --keys "$keys"
  memory_mib RssAnon "${mainstay_pids[@]}" | worst >"$work/$side.large-put.memory"
}

# Many watches on one node, all equal or each of another key, and one change that reaches them.
section_watches() {
  local kind sides=(etcd mainstay) # earlier versions refuse that many
  for kind in equal different; do on_each_side 1 fan_out; done
}

fan_out() {
  local file="$work/$side.$kind" options=(--watches "$watches" --clients 100)
  [[ "$kind" == equal ]] || options+=(--one-key-each)
  api=etcd MAINSTAY_ENDPOINTS="$(mainstay_endpoints 1)" generate fan-out "${options[@]}" >"$work/load.json"
  result open_ms >"$file.open"
  result reached_ms >"$file.reached"
  memory_mib VmHWM "${mainstay_pids[0]}" >"$file.memory"
  echo "  $side: $watches $kind watches in $(<"$file.memory") MiB" >&2
}

# ---- the table ----------------------------------------------------------------------------------

row() { # TITLE FILE WANTED DECIMALS [STATISTIC]: a figure of `other` and of Mainstay, and their ratio
  local wanted=""
  [[ "$other" != etcd ]] || wanted="$3"
  awk -v title="$1" -v e="$(of "$other.$2" "${5:-}")" -v m="$(of "mainstay.$2" "${5:-}")" -v wanted="$wanted" \
    "BEGIN { printf \"%-38s %10.$4f %10.$4f %7s  %s\\n\", title, e, m, (e > 0 ? sprintf(\"%.2f\", m / e) : \"-\"), wanted }"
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
  if [[ -e "$work/mainstay.start" ]]; then
    row "start to first write, median ms" start "< 1000 ms" 0
  fi
  if [[ -e "$work/mainstay.idle.bytes" ]]; then
    row "idle, bytes of a node in a minute" idle-probe.bytes "" 0
    row "  without the probe" idle.bytes "0 bytes" 0
  fi
  if [[ -e "$work/mainstay.quiet.cpu" ]]; then
    row "MiB written by a first start" quiet.mib "< 8 MiB" 1
    row "idle, CPU ms a second" quiet.cpu "<= 0.5" 1
    row "100 puts/s, CPU ms a second" quiet-put.cpu "<= 0.5" 0 cpu_seconds
    row "  p50 ms" quiet-put.p50 "<= 0.6" 2
    row "100 gets/s, CPU ms a second" quiet-get.cpu "<= 0.3" 0 cpu_seconds
    row "  p50 ms" quiet-get.p50 "" 2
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
  if [[ -e "$work/mainstay.large-put.cpu" ]]; then
    echo "$large_mb MB in values of 10 kB, through etcd's API"
    row "values/s while filling, 100 at a time" large.fill "" 0
    row "unreclaimable MiB of the largest node" large.memory "<= 1" 0
    row "kill -9 to first read, ms" large.restart "" 0
    rows large-put "puts, 64 clients" ">= 2"
    row "  unreclaimable MiB after them" large-put.memory "<= 1" 0
  fi
  for name in equal different; do
    [[ -e "$work/$other.$name.open" ]] || continue
    row "$watches $name watches, peak MiB" "$name.memory" "" 0
    row "  ms to open them" "$name.open" "" 0
    row "  ms until a change has reached them" "$name.reached" "< 500 ms" 0
  done
  print_failures
}

prepare() {
  [[ -n "$built" || -z "$profiled" ]] || built="$(scripts/build-dist.sh)"
  [[ -z "$built" ]] || mainstay="$built/mainstay"
  build_mainstay
  "$etcd" --version | sed -n 1p >&2
  if [[ " $only " == *" clients "* ]]; then
    scripts/etcd-client.sh build --quiet --release --bin mainstay-etcd-client-load
    etcd_client="${CARGO_TARGET_DIR:-target}/etcd-client/release/mainstay-etcd-client-load"
  fi
}

run_sections "$only" prepare
table etcd
[[ -z "$earlier" ]] || table earlier
