# Measures how soon damage is found and repaired, and what the scrub costs.
#
#   scripts/bench.sh repair [--mib N] [--only SECTIONS] [--binary MAINSTAY DIVERGING]
#                           [--keep-logs DIRECTORY]
#
# Three real nodes run on loopback with default flags, and a store of N MiB (default: 1024). While one
# is damaged, a client writes through the others 20 times a second. SECTIONS are words of "diverge
# request background" (default: all); background takes up to ten minutes for each GiB of each file.
# The second program of --binary is mainstay_on_a_stalling_disk, for the section diverge.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

mib=1024 only="diverge request background" diverging=""
operands=diverging read_options "$@"
use_ports 26390
export MAINSTAY_QUOTA_BYTES=$(((2 * mib + 64) << 20))
export MAINSTAY_VALUE_CACHE_BYTES=$MAINSTAY_QUOTA_BYTES # so that the snapshot holds the whole store
poll=0.02 is_filled=""

status_of() { curl -s -o /dev/null -m 10 -w '%{http_code}\n' "$(mainstay_url "$1" "$2")" "${@:3}" || true; } # N PATH OPTION...
has_event() { # N STEP: of a repair, in this round
  curl -sf -m 10 "$(mainstay_url "$1" /v1/repairs)" |
    jq -e --arg step "$2" "any(.events[]; .step == \$step and .at_ms >= $began)" >/dev/null
}
refuses() { [[ "$(status_of "$1" '/v1/kv/probe?consistency=stale')" != 200 ]]; }
votes() { [[ "$(status_of "$1" /readyz)$(status_of "$1" /readyz/non_learner)" == 200200 ]]; }
seconds_since() { calculate "($(now_ms) - $1) / 1000" 2; }

write_through_others() { # N: until the file `writing` is gone
  local turn=0
  while [[ -e "$work/writing" ]]; do
    status_of $((($1 + 1 + turn++ % 2) % 3)) /v1/kv/probe -X PUT -d right
    sleep 0.05
  done >"$work/statuses"
}

begin_round() { # N
  touch "$work/writing"
  background write_through_others "$1"
  writer=$!
  sleep 1
  began="$(now_ms)"
}

end_round() { # N WHAT: called when the damage is found
  local found_s found_at
  found_s="$(seconds_since "$began")" found_at="$(now_ms)"
  wait_for has_event "$1" repaired
  wait_for votes "$1"
  printf '%s after %s s; sound and voting %s s later; ' "$2" "$found_s" "$(seconds_since "$found_at")"
  rm "$work/writing"
  await_process "$writer"
  echo "$(grep -vc 200 "$work/statuses" || true) errors in $(wc -l <"$work/statuses") writes through the others"
}

section_diverge() {
  local node role
  [[ -n "$diverging" ]] || diverging="$(build mainstay-tests mainstay_on_a_stalling_disk)"
  remove_cluster
  is_filled=""
  start_cluster "$work" "$diverging"
  for role in follower leader; do
    node="$(mainstay_leader)"
    [[ "$role" == leader ]] || node=$(((node + 1) % 3))
    begin_round "$node"
    kill -HUP "${mainstay_pids[$node]}"
    wait_for refuses "$node"
    end_round "$node" "a diverged $role stops answering"
  done
  remove_cluster
}

fill() { # the log is kept until it is as large as the store
  [[ -z "$is_filled" ]] || return 0
  start_cluster
  bench --mode get --preload --keys $((mib * 256)) --value-size 4096 --seconds 1 --warm-up 0s >/dev/null
  is_filled=1
}

flip() { # N snapshot|log: a bit near the end of the snapshot, or in the middle segment; prints the MiB
  local files file offset=600 byte
  files=("$work/m$1/$2"-*[0-9])
  file="${files[(${#files[@]} - 1) / 2]}"
  [[ "$2" == log ]] || offset=$(($(stat -c %s "$file") - 100))
  byte="$(od -An -tu1 -j "$offset" -N 1 "$file")"
  printf '%b' "\\0$(printf %o $((byte ^ 1)))" | dd of="$file" bs=1 seek="$offset" conv=notrunc,fsync status=none
  du -cm "${files[@]}" | tail -1 | cut -f 1
}

damage_files() { # HOW FUNCTION: damages each kind of file on a follower of its own
  local part node size step=1
  for part in log snapshot; do
    node=$((($(mainstay_leader) + step++) % 3))
    [[ "$part" == log ]] || status_of "$node" /v1/snapshot -X POST -m 600 >/dev/null
    begin_round "$node"
    size="$(flip "$node" "$part")"
    "$2" "$node"
    end_round "$node" "a flipped bit in $size MiB of $part is found $1"
  done
}

scrub_now() { ! "$mainstay" scrub "m$1" >/dev/null 2>&1 || fail "the scrub found nothing"; }

await_scrub() {
  local deadline=$((SECONDS + 600 + mib))
  until has_event "$1" found; do
    ((SECONDS < deadline)) || fail "the scrub found nothing"
    sleep 0.5
  done
}

section_request() { fill && damage_files "on request" scrub_now; }

section_background() {
  local before
  fill
  # The first passes begin ten seconds after a start, over all parts at once.
  end_process "${mainstay_pids[0]}"
  start_mainstay_node 0
  wait_for votes 0
  sleep 10
  before="$(cpu_us "${mainstay_pids[0]}")"
  sleep 15
  echo "an idle node that scrubs takes $(calculate "($(cpu_us "${mainstay_pids[0]}") - $before) / 150000" 1) % of a core"
  damage_files "by default" await_scrub
}

run_sections "$only"
machine
