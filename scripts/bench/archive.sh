# Measures how far the archive is behind the cluster: what is lost if the site is lost at that moment.
#
#   scripts/bench.sh archive [--seconds N] [--binary MAINSTAY]
#
# Three real nodes run on loopback and archive to a directory. They take 1,000 writes of 1 KiB a second
# for --seconds (default: 30). Every 20 ms, the age of the newest archived write is sampled.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

seconds=30
read_options "$@"
use_ports 25790

MAINSTAY_ARCHIVE="$work/archive" start_cluster
start_load --rate 1000 --value-size 1024 --seconds "$seconds"
sleep 4 # until the first base backup is written
backup="$(mainstay_url "$(mainstay_leader)" /v1/backup)"

newest_archived_ms() { curl -s "$backup" | grep -o '"newest":{[^}]*}' | field time_ms; }

while is_alive "$load"; do
  echo $(($(now_ms) - $(newest_archived_ms)))
  sleep 0.02
done >"$work/ages"
await_load

# The last samples are from after the load.
head -n -5 "$work/ages" | sort -g |
  awk '{ v[NR] = $1 } END { printf "newest archived write: p50 %d ms, p99 %d ms, max %d ms old, %d samples\n",
    v[int(NR * 0.5)], v[int(NR * 0.99)], v[NR], NR }'
