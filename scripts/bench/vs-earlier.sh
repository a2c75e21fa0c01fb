# Compares two versions of Mainstay: idle CPU time, puts, linearizable gets and failover.
#
#   scripts/bench.sh vs-earlier EARLIER_MAINSTAY [--rounds N] [--seconds N] [--keys N] [--kills N]
#                               [--api native|etcd] [--value-size BYTES] [--idle-seconds N]
#                               [--binary MAINSTAY]
#
# In each round both run alone, in alternating order, as three new nodes with default flags. They
# first idle for --idle-seconds. The present version then generates the load for both: 256 clients and
# random values, by default of 256 B. Then the leader is killed --kills times. The table has medians,
# and the median of the ratios within a round.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

rounds=5 seconds=3 keys=50000 kills=2 api=native value_size=256 idle_seconds=10 earlier=""
operands=earlier read_options "$@"
[[ -x "$earlier" ]] || usage
use_ports 24890
build_mainstay

round() { # SIDE: the name of the variable with its program
  local mode leader
  start_cluster "$work" "${!1}"
  ((idle_seconds == 0)) || idle_cpu_ms "$idle_seconds" >>"$work/$1.idle"
  bench --preload --keys "$keys" --value-size "$value_size" --seconds 0 >/dev/null
  for mode in put get; do
    measure "$1.$mode" bench --mode "$mode" --api "$api" --clients 256 --keys "$keys" \
      --value-size "$value_size" --seconds "$seconds"
    printf '  %-8s %s %8.0f/s\n' "$1" "$mode" "$(result throughput)" >&2
  done
  for kill in $(seq "$kills"); do
    if ((kill > 1)); then
      start_mainstay_node "$leader" "$work" "${!1}"
      await_health
      sleep 3 # until the failure detectors have enough samples
    fi
    leader="$(mainstay_leader)"
    bench --mode failover --kill-pid "${mainstay_pids[$leader]}" | field failover_ms >>"$work/$1.failover"
    end_process "${mainstay_pids[$leader]}" KILL
    printf '  %-8s failover %.0f ms\n' "$1" "$(tail -n 1 "$work/$1.failover")" >&2
  done
  remove_cluster
}

row() { # TITLE FILE DECIMALS
  [[ -e "$work/mainstay.$2" ]] || return 0
  printf "%-36s %10.$3f %10.$3f %7.2f\n" "$1" "$(of "earlier.$2")" "$(of "mainstay.$2")" \
    "$(median_ratio "mainstay.$2" "earlier.$2")"
}

in_turns "$rounds" round earlier mainstay
printf '\nearlier: %s; present: %s\n' "$("$earlier" --version)" "$(machine)"
printf '%-36s %10s %10s %7s\n' "" earlier present ratio
row "idle, CPU ms a second" idle 1
for mode in put get; do
  row "${mode}s/s" "$mode.throughput" 0
  row "  p99 ms" "$mode.p99" 2
  row "  nodes' CPU microseconds for one" "$mode.cpu" 1
done
row "kill -9 to next write, ms" failover 0
print_failures
