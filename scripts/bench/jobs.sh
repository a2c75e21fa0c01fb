# Measures how much each kind of job delays client requests, compared with a snapshot.
#
#   scripts/bench.sh jobs [--binary MAINSTAY] [--keys N] [--rate N] [--seconds N] [--rounds N]
#
# Three nodes archive a store of --keys keys to a directory. Clients send --rate reads and writes a
# second, whether or not earlier ones have been answered. Meanwhile the leader does one kind of work
# again and again. The restore reads the archive, and writes back up to 90,000 deleted keys; --seconds
# should be long enough for that.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

keys=200000 rate=500 seconds=25 rounds=3
read_options "$@"
use_ports 27890
build_mainstay

post() { # PATH [CURL OPTION...]: to the leader
  curl --silent --show-error --fail-with-body --request POST "$(mainstay_url "$leader" "$1")" "${@:2}"
}

run_job() { # PATH [CURL OPTION...]
  local job
  job="$(post "$1?wait_ms=60000" "${@:2}")"
  [[ $job == *'"state":"succeeded"'* ]] || fail "the job has not succeeded: $job"
}

work_snapshot() { post /v1/snapshot --header 'Mainstay-Timeout-Ms: 60000' >/dev/null; }
work_verify() { run_job /v1/backup/verify; }
work_scrub() { run_job /v1/cluster/scrub; }
work_restore() {
  run_job /v1/backup/restore-keys \
    --data "{\"prefixes_text\": [\"bench/000\"], \"exclude_text\": [\"bench/0000\"], \"revision\": $complete}"
}

# The load uses only the keys below bench/0000, which stay.
delete_keys() {
  local digit
  for digit in $(seq 9); do "$mainstay" del "bench/000$digit" --prefix >/dev/null; done
  compact
  sleep 10 # until the compaction is over, which is no part of the job
}

measure_beside() { # KIND of work
  [[ $1 != restore ]] || delete_keys
  leader="$(mainstay_leader)"
  start_load --mode mixed --keys 10000 --rate "$rate" --seconds "$seconds" --warm-up 0
  while is_alive "$load"; do "work_$1"; done
  await_load
  result p99 >>"$work/$1.p99"
  result max >>"$work/$1.max"
  result failed >>"$work/$1.failed"
}

for n in 0 1 2; do
  serve "$n" "$work" --bootstrap "$(founder 0),$(founder 1),$(founder 2)" --archive "$work/archive"
done
await_health
bench --preload --keys "$keys" --seconds 0 >/dev/null
complete="$(mainstay_revision)"
wait_for "$mainstay" backup now

kinds=(snapshot verify scrub restore)
for _ in $(seq "$rounds"); do
  for kind in "${kinds[@]}"; do measure_beside "$kind"; done
done

machine
echo "| beside | 99th percentile, ms | ratio to a snapshot | slowest request, ms | ratio to a snapshot |"
echo "|---|---:|---:|---:|---:|"
for kind in "${kinds[@]}"; do
  printf '| %s | %.1f | %.2f | %.1f | %.2f |\n' "$kind" "$(of "$kind.p99")" \
    "$(median_ratio "$kind.p99" snapshot.p99)" "$(of "$kind.max")" "$(median_ratio "$kind.max" snapshot.max)"
done
print_failures
