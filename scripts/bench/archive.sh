# Measures the archive: what it costs, how far it is behind, and how it catches up after an outage.
#
#   scripts/bench.sh archive [--rounds N] [--seconds N] [--outage SECONDS] [--only SECTIONS]
#                            [--binary MAINSTAY]
#
# Three real nodes run on loopback and archive to a directory. SECTIONS are words of "cost key rpo
# outage" (default: all).
#   cost     puts with and without an archive in turn, on new clusters
#   key      puts with an archive that is encrypted and one that is not in turn, on new clusters
#   rpo      the age of the newest archived write at 1,000 writes of 1 KiB a second, every 20 ms:
#            what is lost if the site is lost at that moment
#   outage   the archive is away under the same load; the time to catch up afterwards

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

rounds=5 seconds=10 outage=600 only="cost key rpo outage"
read_options "$@"
use_ports 25790

measure_puts() { # with|without `what`, on a new cluster
  case "$1 $what" in
    "without an archive") MAINSTAY_ARCHIVE="" start_cluster ;;
    "with a key") MAINSTAY_ARCHIVE="$work/archive" MAINSTAY_ARCHIVE_KEY_FILE="$work/keys" start_cluster ;;
    *) MAINSTAY_ARCHIVE="$work/archive" start_cluster ;;
  esac
  measure "$1" bench --seconds "$seconds"
  remove_cluster
  rm -rf "$work/archive"
}

cost() { # "an archive" or "a key"
  local what="$1" kind
  rm -f "$work"/{with,without}.*
  in_turns "$rounds" measure_puts without with
  for kind in without with; do
    printf '%s %s: %.0f puts a second, p99 %.1f ms (medians of %d rounds)\n' "$kind" "$what" \
      "$(of "$kind.throughput")" "$(of "$kind.p99")" "$rounds"
  done
  printf 'with against without: rate %.2f, p99 %.2f (medians of the ratios of each round)\n' \
    "$(median_ratio {with,without}.throughput)" "$(median_ratio {with,without}.p99)"
}

section_cost() { cost "an archive"; }

section_key() {
  "$mainstay" backup key new "$work/keys" --encrypted-only >/dev/null 2>&1
  cost "a key"
}

start_archived_load() { # ARCHIVE SECONDS
  MAINSTAY_ARCHIVE="$1" start_cluster
  start_load --rate 1000 --value-size 1024 --seconds "$2"
  sleep 4 # the first base
  backup="$(mainstay_url "$(mainstay_leader)" /v1/backup)"
}

newest() { curl -s "$backup" | grep -o '"newest":{[^}]*}' | field "$1"; } # NAME of a field of that point
is_archived() { (($(newest revision) >= $1)); }                          # REVISION

section_rpo() {
  start_archived_load "$work/rpo" $((3 * seconds))
  while is_alive "$load"; do
    echo $(($(now_ms) - $(newest time_ms)))
    sleep 0.02
  done >"$work/ages"
  await_load
  remove_cluster
  # The last samples are from after the load.
  head -n -5 "$work/ages" | sort -g |
    awk '{ v[NR] = $1 } END { printf "newest archived write: p50 %d ms, p99 %d ms, max %d ms old, %d samples\n",
      v[int(NR * 0.5)], v[int(NR * 0.99)], v[NR], NR }'
}

section_outage() {
  local began revision
  start_archived_load "$work/outage" $((outage + 90))
  mv "$work/outage" "$work/outage.away"
  touch "$work/outage" # a file, in which nothing can be created
  sleep "$outage"
  revision="$(mainstay_revision)"
  rm "$work/outage"
  mv "$work/outage.away" "$work/outage"
  began="$(now_ms)"
  wait_for is_archived "$revision"
  printf 'after an outage of %d s: caught up in %s s, %s gaps\n' "$outage" \
    "$(calculate "($(now_ms) - $began) / 1000" 1)" "$(curl -s "$backup" | field gaps)"
  end_process "$load"
  remove_cluster
}

run_sections "$only"
