# Measures the memory of one node with very many watches, and how long a change takes to reach them.
#
#   scripts/bench.sh watches [--watches N] [--streams N] [--binary MAINSTAY] [--etcd FILE]
#
# Each row is a new node with watches through etcd's API, by default a million on 200 streams. For
# equal watches the change is one put of 256 bytes; for watches of different keys it deletes up to
# 100,000 of those keys in one revision. Above 100,000 watches, another row has 100,000 equal ones.
# Memory is that of the whole process: while the watches are idle, and at its peak. With --etcd, that
# program takes turns.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

watches=1000000 streams=200 etcd=""
read_options "$@"
[[ -z "$etcd" || -x "$etcd" ]] || fail "There is no etcd at $etcd; scripts/install-test-tools.sh installs one."
use_ports 27490 1
build_mainstay

has_watches() { # COUNT
  curl -s "$(mainstay_url 0 /metrics)" |
    awk -v count="$1" '$1 == "etcd_debugging_mvcc_watcher_total" { open = $2 } END { exit open + 0 < count }'
}

row() { # SYSTEM KIND COUNT [OPTION]
  local idle
  start_founders "$1"
  bench --api etcd --mode first-write --clients 1 >/dev/null
  start_load --api etcd --mode fan-out --watches "$3" --clients "$streams" --warm-up 3s "${@:4}"
  until has_watches "$3" || ! is_alive "$load"; do sleep 0.5; done
  idle="$(memory_mib VmRSS "${mainstay_pids[0]}")"
  await_load
  printf '| %s | %d %s | %.1f | %d | %d | %d in %.0f |\n' "$1" "$3" "$2" \
    "$(calculate "$(result open_ms) / 1000" 1)" "$idle" "$(memory_mib VmHWM "${mainstay_pids[0]}")" \
    "$(result reached)" "$(result reached_ms)"
  remove_cluster
}

machine
echo "| system | watches on $streams streams | opened in, s | idle, MiB | peak, MiB | one change reaches, ms |"
echo "|---|---|---|---|---|---|"
for system in mainstay ${etcd:+etcd}; do
  ((watches <= 100000)) || row "$system" equal 100000
  row "$system" equal "$watches"
  row "$system" different "$watches" --one-key-each
done
