# Overloads three real nodes, and measures what clients get.
#
#   scripts/bench.sh overload [--only overload|greedy|light|kills] [--seconds N] [--connections N]
#                             [--binary MAINSTAY] [--keep-logs DIRECTORY]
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

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

only="light greedy overload kills" seconds=60 connections=3000
read_options "$@"
use_ports 27390
ulimit -n "$(ulimit -Hn)"
short=$((seconds / 10 + 2)) # the length of the other measurements
export MAINSTAY_PROTECTION=memory_bytes=1GiB

row() { printf '%-62s %10s   %s\n' "$1" "$2" "${3:-}"; }
protect() { "$mainstay" protection "$1" >"$work/protect.log" 2>&1 || fail "$(<"$work/protect.log")"; }

finish_load() { # compacts meanwhile, so that the history does not fill the memory
  local waited=0
  while is_alive "$load"; do
    sleep 0.5
    ((++waited % 8)) || compact
  done
  await_load
}

run_load() { start_load "$@" && finish_load; }

section_overload() {
  local capacity before n holders=() alive=0
  run_load --clients 256 --warm-up 3s --seconds "$short"
  capacity="$(calculate "$(result throughput)")"
  before="$(cluster_status term)"
  for n in 0 1 2; do
    curl -fsS -o /dev/null --json "{\"ttl_ms\":3000,\"id\":\"1$n\"}" "$(mainstay_url "$n" /v1/leases)"
    # The fragment, which is not sent, repeats the request on one connection.
    background curl -s -X POST --rate 1/s "$(mainstay_url "$n" "/v1/leases/1$n/keep-alive#[1-$((seconds + 60))]")" >/dev/null
    holders+=($!)
  done
  run_load --clients "$connections" --rate $((3 * capacity)) --seconds "$seconds"
  row "capacity, puts per second" "$capacity"
  row "three times that for $seconds s: goodput, % of the capacity" \
    "$(calculate "100 * $(result throughput) / $capacity")" ">= 90"
  row "  refused or failed" "$(result failed)"
  for n in 0 1 2; do
    if curl -fs -o /dev/null "$(mainstay_url "$n" "/v1/leases/1$n")"; then alive=$((alive + 1)); fi
    end_process "${holders[$n]}"
  done
  run_load --clients 256 --seconds "$short"
  row "  in the $short s afterwards, % of the capacity" \
    "$(calculate "100 * $(result throughput) / $capacity")" ">= 95"
  row "  leases alive" "$alive" 3
  row "  elections" $(($(cluster_status term) - before)) 0
  row "  peak memory of a node, MiB" "$(memory_mib VmHWM "${mainstay_pids[@]}" | worst)" "<= 1024"
}

light_puts() { # SECONDS: the status and the seconds of each put of a client with an address of its own
  local n
  for n in 0 1 2; do
    timeout "$1" stdbuf -oL curl -s --interface 127.0.0.2 --rate 70/s -X PUT -d value -o /dev/null \
      -w '%{http_code} %{time_total}\n' "$(mainstay_url "$n" "/v1/kv/light/[1-$((70 * $1))]")" &
  done | cat
}

p99_ms() { # of the lines of light_puts; a failed put counts as 5 s
  awk '{ print $1 == 200 ? 1000 * $2 : 5000 }' | sort -g |
    awk '{ v[NR] = $1 } END { printf "%.2f\n", NR ? v[int(NR * 0.99) + 1] : 5000 }'
}

section_greedy() {
  local setting
  for setting in client_concurrency={default,256}; do
    protect "$setting"
    rm -f "$work"/{puts,light,greedy,rate}
    for _ in 1 2 3 4 5; do
      start_load --clients 1000 --warm-up 2s --seconds 3
      light_puts 2 >>"$work/puts" # its warm-up
      light_puts 3 | tee -a "$work/puts" | p99_ms >>"$work/light"
      finish_load
      result p99 >>"$work/greedy"
      result throughput >>"$work/rate"
    done
    row "p99 of a light client / a greedy one, $setting" \
      "$(calculate "$(median_ratio {light,greedy})" 2)" \
      "<= 1; $(of light) ms; the greedy one got $(calculate "$(of rate)")/s"
    row "  puts of the light client refused or failed" "$(awk '$1 != 200' "$work/puts" | wc -l)" 0
    protect "${setting%=*}=default"
    compact
  done
}

section_light() {
  local n writers
  for _ in 1 2 3 4 5; do
    run_load --clients 32 --warm-up 2s --seconds 3
    result throughput >>"$work/alone"
    writers=()
    for n in {2..13}; do
      background curl -s --interface "127.0.0.$n" --rate 1/s -X PUT -d value "$(mainstay_url 0 "/v1/kv/light/$n#[1-60]")" >/dev/null
      writers+=($!)
    done
    run_load --clients 32 --warm-up 2s --seconds 3
    result throughput >>"$work/beside"
    for n in "${writers[@]}"; do end_process "$n"; done
  done
  row "an application beside twelve light clients, % of its rate" \
    "$(calculate "100 * $(median_ratio {beside,alone})")" ">= 90"
}

section_kills() {
  local leader steady=(--mode checked --clients 64 --rate 1000)
  run_load "${steady[@]}" --seconds $((2 * short))
  row "1,000 writes per second without faults: errors, %" \
    "$(calculate "100 * $(result failed) / ($(result operations) + $(result failed))" 3)" "< 0.01"
  start_load "${steady[@]}" --seconds $((4 * short))
  for _ in 1 2 3; do
    sleep $((short - 1))
    leader="$(mainstay_leader)"
    end_process "${mainstay_pids[$leader]}" KILL
    sleep 1
    start_founder "$leader"
  done
  finish_load
  row "  with three leaders killed in $((4 * short)) s: p95, ms" "$(result p95)" "< 500"
  row "  failed, lost, applied twice" "$(result failed), $(result lost), $(result took_effect_twice)"
}

prepare() {
  start_cluster
  sleep 3 # the first election may take several terms
  machine
  row "" measured wanted
}

run_sections "$only" prepare
