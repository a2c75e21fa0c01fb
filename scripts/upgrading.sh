# The preamble of the scripts that upgrade from an earlier program: their arguments, a working
# directory, and the end of every process that they start.
#
# To be sourced by bash with the arguments OLD_PROGRAM [NEW_PROGRAM] [BASE_PORT], which become `old`,
# `new` and `MAINSTAY_PORT`. Without NEW_PROGRAM, the release profile is built.

# shellcheck shell=bash

old="$(realpath -e "${1:?name the earlier program}")"
new="${2:+$(realpath -e "$2")}"
MAINSTAY_PORT="${3:-24579}"

cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
# shellcheck source=scripts/measuring.sh
source scripts/measuring.sh
trap 'clean_up 2>/dev/null' EXIT # the shell would report each killed node
[[ -n $new ]] || new="$(build mainstay-cli mainstay)"

fail() { # MESSAGE: ends the script, with the end of each log
  tail -n 40 "$work"/*.log >&2
  echo "$1" >&2
  exit 1
}

succeeds() { # ARGUMENTS...: of the new program, within half a minute; its output is in $work/said
  for _ in $(seq 60); do
    if "$new" "$@" >"$work/said" 2>&1; then return 0; fi
    sleep 0.5
  done
  fail "mainstay $* does not succeed: $(cat "$work/said")"
}

# ---- clients that run throughout an upgrade -----------------------------------------------------
# They are commands of the old program, as in a deployment whose clients nobody has upgraded. Their
# time to live outlasts a failover between sites.

declare -A holders=() # what is held -> the process id of its holder
watched=0             # the number of changes that the watch has to report

start_holders() {
  local lease revision
  succeeds put watched 0 --output json
  revision="$(field revision <"$work/said")"
  lease="$("$old" lease grant 40s --id-only)"
  succeeds put leased here --lease "$lease"
  daemon "$work/lease.log" "$old" lease keep-alive "$lease" --timeout 40s
  holders[lease]=$!
  daemon "$work/watch.out" "$old" watch watched --from-revision "$((revision + 1))"
  holders[watch]=$!
  # shellcheck disable=SC2016 # the command's shell expands the token
  daemon "$work/lock.log" "$old" lock held --ttl 40s \
    sh -c 'echo "$MAINSTAY_FENCING_TOKEN" >"$0"; while kill -0 "$PPID"; do sleep 1; done' "$work/token"
  holders[lock]=$!
  wait_for test -s "$work/token"
}

check_lock_and_lease() {
  local status=0
  is_alive "${holders[lock]}" || fail "the holder of the lock has exited"
  is_alive "${holders[lease]}" || fail "the holder of the lease has exited"
  succeeds get leased
  succeeds put guarded yes --if-lock "held:$(<"$work/token")"
  "$new" lock --wait 0s held true 2>"$work/said" || status=$?
  ((status == 3)) || fail "a second request for the lock exited with $status: $(cat "$work/said")"
}

has_seen_every_change() {
  [[ $(grep -o 'change-[0-9]*' "$work/watch.out") == "$(seq -f 'change-%g' "$watched")" ]]
}

check_holders() {
  check_lock_and_lease
  watched=$((watched + 1))
  succeeds put watched "change-$watched" --idempotency-key "change-$watched"
  wait_for has_seen_every_change
}
