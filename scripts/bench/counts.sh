# Counts what a request costs under load, and what an idle second and a lone request cost a cluster.
#
#   scripts/bench.sh counts [--only SECTIONS] [--earlier MAINSTAY] [--api native|etcd] [--seconds N]
#                           [--binary MAINSTAY]
#
# Times drift on shared cores, and counts hardly do. SECTIONS are words of "quiet busy" (default: both).
# With --earlier, that program is measured, too.
#
# quiet: the wake-ups, messages, system calls and bytes of three nodes, by their cause. A message is
# one write to a socket. Ten requests a second go to all nodes alike, and the cost of the idle time
# between them is subtracted. It needs strace.
#
# busy: the instructions, allocations, system calls and written bytes of a put, a get and an event.
# One node serves 64 clients with values of 256 B;
# events go from 16 writers to 100 watchers, and include their share of the puts. The node runs once
# under callgrind, which counts the first three, and once without it, for the bytes and the CPU time.
# A slowed node forms larger batches, so it makes fewer system calls than it does at full speed. It needs
# valgrind.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

only="quiet busy" api=etcd seconds=8 earlier=""
read_options "$@"
use_ports 27590

# The median leaves out work that a node does only now and then, which can add an eighth to a round.
ROUNDS=3
KEYS=10000
LOADS=(put get event)

load() { # put|get|event
  local shape=(--mode "$1" --clients 64 --keys "$KEYS")
  [[ "$1" != event ]] || shape=(--mode watch --clients 100 --writers 16)
  bench --api "$api" --seconds "$seconds" --warm-up 0s "${shape[@]}"
}

start_node() { # PROGRAM
  mainstay="$1" start_founders
  wait_for "$mainstay" health
  bench --preload --keys "$KEYS" --seconds 0 >/dev/null
  # A new cluster takes a snapshot, which is not to fall into the measurement.
  curl -sf -o /dev/null -X POST "$(mainstay_url 0 /v1/snapshot)"
}

record() { calculate "$2 / $(result operations)" 3 >>"$work/$1"; } # FILE TOTAL

# The instructions, allocations and system calls in a profile. Rust allocates through mimalloc.
# Reading the clock is a system call only under valgrind, and is not counted as one.
totals() { # FILE
  awk '/^totals:/ { instructions = $2; system_calls = $3 }
       /^fn=/ { is_inside = /^fn=_?mi_/ }
       /^cfn=/ { allocates = !is_inside && /^cfn=mi_w?(m|z|re)alloc/; reads_clock = /^cfn=clock_gettime/ }
       /^calls=/ && allocates { allocations += substr($1, 7) }
       /^calls=/ && reads_clock { clock_reads += substr($1, 7) }
       END { printf "%.0f %.0f %.0f\n", instructions, allocations, system_calls - clock_reads }' "$1"
}

count() { # SIDE: the name of the variable with its program
  local kind dumps=0 instructions allocations system_calls
  printf '#!/usr/bin/env bash\nexec valgrind %s --callgrind-out-file=%q %q "$@"\n' \
    "--tool=callgrind --instr-atstart=no --collect-systime=yes --compress-strings=no --fair-sched=yes" \
    "$work/$1.profile" "${!1}" >"$work/counted"
  chmod +x "$work/counted"
  start_node "$work/counted"
  callgrind_control --instr=on "${mainstay_pids[0]}" &>/dev/null
  for kind in "${LOADS[@]}"; do
    for _ in $(seq "$ROUNDS"); do
      callgrind_control --zero "${mainstay_pids[0]}" &>/dev/null
      load "$kind" >"$work/load.json"
      callgrind_control --dump "${mainstay_pids[0]}" &>/dev/null
      dumps=$((dumps + 1))
      read -r instructions allocations system_calls < <(totals "$work/$1.profile.$dumps")
      record "$1.$kind.instructions" "$instructions"
      record "$1.$kind.allocations" "$allocations"
      record "$1.$kind.system_calls" "$system_calls"
    done
  done
  remove_cluster
}

time_loads() { # SIDE
  local kind before
  start_node "${!1}"
  for kind in "${LOADS[@]}"; do
    before="$(written_bytes "${mainstay_pids[0]}")"
    measure "$1.$kind" load "$kind"
    record "$1.$kind.bytes" "($(written_bytes "${mainstay_pids[0]}") - $before)"
  done
  remove_cluster
}

row() { # TITLE FILE DECIMALS
  printf "%-28s %10.$3f" "$1" "$(of "mainstay.$2")"
  [[ -z "$earlier" ]] || echo "$(of "mainstay.$2") $(of "earlier.$2")" |
    awk -v format=" %10.$3f" '{ printf format, $2; if ($2 > 0) printf " %7.2f", $1 / $2 }'
  echo
}

section_quiet() {
  local side
  hash strace || fail "Install strace."
  for side in mainstay ${earlier:+earlier}; do
    start_cluster "$side"
    bench --preload --keys 100 --seconds 0 >/dev/null
    sleep 15 # until the first snapshot and the first scrub are over
    printf '\n%s: %s\n' "$side" "$(mainstay="${!side}" machine)"
    python3 scripts/bench/quiet_counts.py "$mainstay" "$api" "$seconds" "$work" \
      "$(mainstay_port 0) $(mainstay_port 1) $(mainstay_port 2)" "${mainstay_pids[*]}"
    remove_cluster
  done
}

section_busy() {
  local side kind
  hash valgrind callgrind_control || fail "Install valgrind."
  use_ports "$MAINSTAY_PORT" 1
  # The scrub's work grows with the time, and callgrind stretches that fifty times.
  export MAINSTAY_SCRUB_BYTES_PER_SECOND=0
  for side in mainstay ${earlier:+earlier}; do
    count "$side"
    time_loads "$side"
  done
  unset MAINSTAY_SCRUB_BYTES_PER_SECOND
  use_ports "$MAINSTAY_PORT"
  printf '\n%s\n%-28s %10s' "$(machine)" "for one, API $api" present
  [[ -z "$earlier" ]] || printf ' %10s %7s' earlier ratio
  echo
  for kind in "${LOADS[@]}"; do
    row "$kind: instructions" "$kind.instructions" 0
    row "  allocations" "$kind.allocations" 2
    row "  system calls" "$kind.system_calls" 3
    row "  bytes written to disk" "$kind.bytes" 0
    row "  CPU microseconds" "$kind.cpu" 2
  done
  print_failures
}

run_sections "$only"
