#!/usr/bin/env bash
# Measures the archive: what it costs, how far it is behind, and how it catches up after an outage.
#
#   scripts/bench-archive.sh [--rounds N] [--seconds N] [--outage SECONDS] [--only SECTIONS]
#                            [--binary MAINSTAY]
#
# Three real nodes run on loopback and archive to a folder. SECTIONS are words of "cost key rpo
# outage" (default: all).
#   cost     puts with and without an archive in turn, on new clusters
#   key      puts with an archive that is encrypted and one that is not in turn, on new clusters
#   rpo      the age of the newest archived write at 1,000 writes of 1 KiB a second, every 20 ms:
#            what is lost if the site is lost at that moment
#   outage   the archive is away under the same load; the time to catch up afterwards
# Without --binary the dist profile is built first. The script ends every process that it starts, by
# process id.

set -euo pipefail

rounds=5
seconds=10
outage=600
sections="cost key rpo outage"
mainstay=""

usage() {
  sed -n '2,15s/^# \{0,1\}//p' "$0" >&2
  exit 2
}

while (($#)); do
  case "$1" in
    --rounds) rounds="${2:?--rounds needs a number}"; shift 2 ;;
    --seconds) seconds="${2:?--seconds needs a number}"; shift 2 ;;
    --outage) outage="${2:?--outage needs a number of seconds}"; shift 2 ;;
    --only) sections="${2:?--only needs words}"; shift 2 ;;
    --binary) mainstay="$(realpath "${2:?--binary needs a file}")"; shift 2 ;;
    *) usage ;;
  esac
done

cd "$(dirname "$0")/.."
# shellcheck source=scripts/measuring.sh
source scripts/measuring.sh
trap clean_up EXIT
trap 'exit 130' INT TERM
MAINSTAY_PORT="${MAINSTAY_PORT:-25790}"
endpoints="$(mainstay_endpoints)"
clusters=0

bench() { "$mainstay" bench --endpoints "$endpoints" --output json "$@" 2> >(grep -v '^{"note"' >&2); }

start_cluster() { # [ARCHIVE [KEY_FILE]]
  local n folder
  clusters=$((clusters + 1))
  folder="$work/cluster$clusters"
  mkdir "$folder"
  for n in 0 1 2; do
    MAINSTAY_ARCHIVE="${1:-}" MAINSTAY_ARCHIVE_KEY_FILE="${2:-}" start_mainstay_node "$n" "$folder"
  done
  for _ in $(seq 300); do
    "$mainstay" health --endpoints "$endpoints" >/dev/null 2>&1 && return
    sleep 0.1
  done
  echo "the cluster does not start" >&2
  exit 1
}

end_cluster() {
  local n
  for n in 0 1 2; do end_process "${mainstay_pids[$n]}" KILL; done
  rm -r "$work/cluster$clusters"
}

# ---- sections -----------------------------------------------------------------------------------

cost() { # WHAT: "an archive" or "a key"
  local round kind json order
  rm -f "$work"/{with,without}.{rate,p99} "$work/keys"
  [[ $1 != "a key" ]] || "$mainstay" backup key new "$work/keys" --encrypted-only >/dev/null 2>&1
  for round in $(seq "$rounds"); do
    ((round % 2)) && order="without with" || order="with without"
    for kind in $order; do
      case "$kind $1" in
        "without an archive") start_cluster ;;
        "with a key") start_cluster "$work/archive" "$work/keys" ;;
        *) start_cluster "$work/archive" ;;
      esac
      json="$(bench --seconds "$seconds")"
      field throughput <<<"$json" >>"$work/$kind.rate"
      field p99 <<<"$json" >>"$work/$kind.p99"
      end_cluster
      rm -rf "$work/archive"
    done
  done
  for kind in without with; do
    printf '%s %s: %.0f puts a second, p99 %.1f ms (medians of %d rounds)\n' "$kind" "$1" \
      "$(median <"$work/$kind.rate")" "$(median <"$work/$kind.p99")" "$rounds"
  done
  printf 'with against without: rate %.2f, p99 %.2f (medians of the ratios of each round)\n' \
    "$(median_ratio "$work"/{with,without}.rate)" "$(median_ratio "$work"/{with,without}.p99)"
}

backup() { # the state of the archive as the leader sees it, on one line
  curl -s "http://127.0.0.1:$(mainstay_port "$1")/v1/backup"
}

newest_ms() { sed -n 's/.*"newest":{"time_ms":\([0-9]*\).*/\1/p'; }

rpo() {
  local leader load age
  start_cluster "$work/rpo"
  bench --rate 1000 --value-size 1024 --seconds "$((3 * seconds))" >"$work/rpo.json" &
  load=$!
  running[$load]=1
  sleep 4 # the first base
  leader="$(mainstay_leader)"
  while kill -0 "$load" 2>/dev/null; do
    age="$(($(date +%s%3N) - $(backup "$leader" | newest_ms)))"
    echo "$age" >>"$work/ages"
    sleep 0.02
  done
  unset "running[$load]"
  end_cluster
  # The last samples are from after the load.
  head -n -5 "$work/ages" | sort -g |
    awk '{ v[NR] = $1 } END { printf "newest archived write: p50 %d ms, p99 %d ms, max %d ms old, %d samples\n",
      v[int(NR * 0.5)], v[int(NR * 0.99)], v[NR], NR }'
}

away() {
  local leader load started state revision
  start_cluster "$work/outage"
  bench --rate 1000 --value-size 1024 --seconds "$((outage + 90))" >"$work/outage.json" &
  load=$!
  running[$load]=1
  sleep 5
  leader="$(mainstay_leader)"
  mv "$work/outage" "$work/outage.away"
  touch "$work/outage" # a file, in which nothing can be created
  sleep "$outage"
  revision="$(mainstay_revision)"
  rm "$work/outage"
  mv "$work/outage.away" "$work/outage"
  started="$(date +%s%3N)"
  while :; do
    state="$(backup "$leader")"
    [[ "$(sed -n 's/.*"newest":{[^}]*"revision":"\([0-9]*\)".*/\1/p' <<<"$state")" -ge "$revision" ]] && break
    sleep 0.1
  done
  printf 'after an outage of %d s: caught up in %.1f s, %s gaps\n' "$outage" \
    "$(awk -v ms="$(($(date +%s%3N) - started))" 'BEGIN { print ms / 1000 }')" \
    "$(sed -n 's/.*"gaps":"\([0-9]*\)".*/\1/p' <<<"$state")"
  end_process "$load"
  end_cluster
}

build_mainstay
for section in $sections; do
  case "$section" in
    cost) cost "an archive" ;;
    key) cost "a key" ;;
    rpo) rpo ;;
    outage) away ;;
    *) usage ;;
  esac
done
