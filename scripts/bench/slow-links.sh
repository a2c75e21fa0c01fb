# Measures Mainstay against etcd on slow or faulty links and on slow disks: whether a cluster forms,
# whether writes succeed, and how long they pause.
#
#   scripts/bench.sh slow-links ETCD_BINARY [--only WORDS] [--kills N] [--conditions WORDS]
#                               [--faults WORDS] [--seconds N] [--binary MAINSTAY]
#
# Clusters of three nodes with default options run side by side. A proxy before each peer port
# stands for the links. --only chooses among these parts:
#
# failover: each word of --conditions is ROUND_TRIP_MS:SYNC_MS. The clusters are etcd, Mainstay, and
# Mainstay under the name etcd; strace delays their syncs. The failover is the median time from the
# kill of the leader to the next write, which is attempted every 50 ms.
#
# faults: each word of --faults is a fault that begins in a new, healthy cluster: slow-connect,
# wrong-mtu, large-put, large-puts, member-update, uncallable-follower, uncallable-leader, or
# round-trip-jump. For --seconds, a small write and a linearizable read begin at each node every
# 100 ms. A row has the longest pause between two successful writes at each node, first at the one
# that led; `>` marks a pause that had not ended. The last column says whether `mainstay status`
# printed "Healthy" while the writes or reads at a running node had been failing for 5 s, and how
# often it reported each state.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

only="failover faults" etcd=""
kills=7 conditions="0:0 40:0 80:0 150:0 300:0 0:100 0:300"
seconds=20 faults="slow-connect wrong-mtu large-put large-puts member-update uncallable-follower
  uncallable-leader round-trip-jump"
operands=etcd read_options "$@"
[[ -x "$etcd" ]] || usage
use_ports 27690

prepare() {
  build_mainstay
  echo "$("$etcd" --version | sed -n 1p); $(machine)"
}

section_failover() {
  command -v strace >/dev/null || fail "Slow syncs need strace."
  echo
  echo "| round trip; sync, ms | etcd: writes | failover, ms | Mainstay: writes | failover, ms | as \`etcd\`: writes | failover, ms |"
  echo "|---|---:|---:|---:|---:|---:|---:|"
  for condition in $conditions; do
    mkdir "$work/$condition"
    python3 -B "$(dirname "$0")/bench/slow_links.py" "$etcd" "$mainstay" "$work/$condition" \
      "$MAINSTAY_PORT" "$kills" "${condition%:*}" "${condition#*:}"
  done
}

section_faults() {
  echo
  echo "| fault | etcd: large puts, s | pauses, s | Mainstay: large puts, s | pauses, s | \"Healthy\" while calls fail |"
  echo "|---|---:|---:|---:|---:|---|"
  for fault in $faults; do
    mkdir "$work/$fault"
    python3 -B "$(dirname "$0")/bench/link_faults.py" "$etcd" "$mainstay" "$work/$fault" \
      "$MAINSTAY_PORT" "$seconds" "$fault"
  done
}

run_sections "$only" prepare
