# Measures the hand-overs a second of a lock with many waiters, and how soon a holder is told that its
# key was deleted.
#
#   scripts/bench.sh locks [--waiters COUNTS] [--binary MAINSTAY] [--etcd FILE]
#
# Each row is a new node. Its waiters call Lock through etcd's JSON gateway, and each unlocks as soon
# as it holds and queues again; 300 hand-overs are timed. With --etcd, that program takes turns.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

waiters="10 500 5000" etcd=""
read_options "$@"
[[ -z "$etcd" || -x "$etcd" ]] || fail "There is no etcd at $etcd; scripts/install-test-tools.sh installs one."
use_ports 27590 1
build_mainstay
ulimit -n "$(ulimit -Hn)"
client="$(dirname "$0")/bench/locks.py"

machine
echo "| system | waiters | hand-overs a second |"
echo "|---|---|---|"
for count in $waiters; do
  for system in mainstay ${etcd:+etcd}; do
    start_founders "$system"
    bench --api etcd --mode first-write --clients 1 >/dev/null
    echo "| $system | $count | $(python3 -B "$client" hand-overs "$(mainstay_port 0)" "$count") |"
    remove_cluster
  done
done

start_founders
bench --api etcd --mode first-write --clients 1 >/dev/null
echo "mainstay lock reports the loss this long after the deletion of its key was sent: $(python3 -B "$client" deletion "$(mainstay_port 0)" "$mainstay")"
