# Measures Mainstay against etcd on slow links and slow disks: whether a cluster forms, whether the
# writes of a quiet client succeed, and how long a failover takes.
#
#   scripts/bench.sh slow-links ETCD_BINARY [--kills N] [--conditions WORDS] [--binary MAINSTAY]
#
# Each word of --conditions is ROUND_TRIP_MS:SYNC_MS. Under each, three clusters of three nodes with
# default options run side by side: etcd, Mainstay, and Mainstay under the name etcd. A proxy before
# each peer port delays the bytes, and strace the syncs. The failover is the median time from the
# kill of the leader to the next write, which is attempted every 50 ms.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

kills=7 conditions="0:0 40:0 80:0 150:0 300:0 0:100 0:300" etcd=""
operands=etcd read_options "$@"
[[ -x "$etcd" ]] || usage
command -v strace >/dev/null || fail "Slow syncs need strace."
use_ports 27690
build_mainstay

echo "$("$etcd" --version | sed -n 1p); $(machine)"
echo "| round trip; sync, ms | etcd: writes | failover, ms | Mainstay: writes | failover, ms | as \`etcd\`: writes | failover, ms |"
echo "|---|---:|---:|---:|---:|---:|---:|"
for condition in $conditions; do
  mkdir "$work/$condition"
  python3 "$(dirname "$0")/bench/slow_links.py" "$etcd" "$mainstay" "$work/$condition" \
    "$MAINSTAY_PORT" "$kills" "${condition%:*}" "${condition#*:}"
done
