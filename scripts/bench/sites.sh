# Measures failover and switchover between two sites of real processes, with the default settings.
#
#   scripts/bench.sh sites [--binary MAINSTAY] [--rounds N] [--base-port PORT]
#
# In each round one client writes numbered keys as fast as it can. The sites switch over and back;
# then all processes in the primary's place are killed at once. It needs jq.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

rounds=10 base_port=24379
read_options "$@"
use_ports "$base_port" 6
build_mainstay

write_keys() { # prints the time and key of each acknowledged write
  for n in $(seq 100000); do
    if "$mainstay" put "k$n" v --timeout 300ms >/dev/null 2>&1; then echo "$(now_ms) k$n"; fi
  done
}

first_write_after() { awk -v at="$1" '$1 > at { print $1; found = 1; exit } END { exit !found }' "$work/acks"; }

round() {
  local dev writer killed predicted kept
  background "$mainstay" dev --sites 2 --base-port "$MAINSTAY_PORT" --data-dir "$work/data" >"$work/dev.log" 2>&1
  dev=$!
  wait_for grep 'dev kill' "$work/dev.log"
  background write_keys >"$work/acks"
  writer=$!
  "$mainstay" dr drill >/dev/null
  sleep "2.$((RANDOM % 10))"
  awk 'NR > 1 { print $1 - last } { last = $1 }' "$work/acks" | worst >>"$work/switchover"

  "$mainstay" dev kill a --data-dir "$work/data" >/dev/null
  killed="$(now_ms)"
  sleep 2
  predicted="$("$mainstay" dr status --output json | jq -r '.sites[] | select(.role == "standby").revision')"
  wait_for first_write_after $((killed + 1000))
  echo $(($(first_write_after $((killed + 1000))) - killed)) >>"$work/rto"
  end_process "$writer"

  "$mainstay" get k --prefix --keys-only >"$work/keys"
  awk -v killed="$killed" 'NR == FNR { has[$1]; next } !($2 in has) { age = killed - $1; exit }
    END { print age + 0 }' "$work/keys" "$work/acks" >>"$work/rpo"
  kept="$("$mainstay" dr history --output json | jq -r '.events[] | select(.event == "failover").revision')"
  [[ -n "$kept" && "$kept" == "$predicted" ]] || fail "dr status predicted revision $predicted, and $kept was kept"
  end_process "$dev"
  rm -r "$work/data" "$work/dev.log"
}

for _ in $(seq "$rounds"); do round; done
row() { echo "| $1 | $(of "$2") | $(of "$2" worst) | $3 |"; }
echo "| ms, $rounds rounds | median | worst | target |"
echo "|---|---:|---:|---:|"
row "site killed to the first write at the other (RTO)" rto "< 15,000"
row "age of the oldest lost write (RPO)" rpo "< 2,000"
row "longest pause in a switchover and back" switchover "< 2,000"
