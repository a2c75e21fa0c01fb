#!/usr/bin/env bash
# Upgrades a pair of sites from an earlier program, one site after the other, under writes.
#
#   scripts/check-upgrade-sites.sh OLD_PROGRAM [NEW_PROGRAM] [BASE_PORT]
#
# The sites switch over and back while they run different versions. In the end the primary is lost,
# and the standby and the archive must have every acknowledged write, also those of the old program.
# A lock and a lease must last throughout, and a watch until that failover, which ends every watch.
set -euo pipefail

# shellcheck source=scripts/upgrading.sh
source "$(dirname "$0")/upgrading.sh"
declare -A pids=() offset=([a]=0 [b]=10 [c]=20)
export MAINSTAY_ENDPOINTS="127.0.0.1:$port,127.0.0.1:$((port + 10))"

start() { # SITE PROGRAM
  local client=$((port + offset[$1])) options=()
  [[ $1 == a ]] && options=(--archive "$work/archive")
  [[ $1 == b ]] && options=(--standby-of "$work/archive")
  [[ $1 == c ]] || options+=(--witness "127.0.0.1:$((port + 20))" --failover on --archive-ack after)
  if [[ -n ${pids[$1]:-} ]]; then
    kill "${pids[$1]}"
    wait "${pids[$1]}"
    unset "running[${pids[$1]}]"
  fi
  "$2" serve --name "$1" --site "$1" --data-dir "$work/$1" --client-addr "127.0.0.1:$client" \
    --peer-addr "127.0.0.1:$((client + 1))" --bootstrap "$1=127.0.0.1:$((client + 1))" \
    "${options[@]}" >>"$work/$1.log" 2>&1 &
  pids[$1]=$!
  running[$!]=1
}

written=0
write() { # VALUE: also waits for the chain's first base, without which it could not be restored
  for _ in $(seq 10); do succeeds put "key/$((++written))" "$1"; done
  succeeds backup verify
  check_holders
}
switch_over() {
  succeeds dr switchover --dry-run
  "$new" dr switchover >/dev/null
}
write_and_switch() { # STAGE
  write "$1"
  switch_over
  write "$1"
  switch_over
  write "$1"
  echo "$1: $written writes, and a switchover and back"
}

for site in c a b; do start "$site" "$old"; done
start_holders
write_and_switch "both old"
start b "$new"
write_and_switch "new standby"
start a "$new"
start c "$new"
write_and_switch "both new"

succeeds dr switchover --dry-run
end_process "${pids[a]}" KILL 2>/dev/null
succeeds put after failover
check_lock_and_lease
echo "the lock, the lease and the watch have lasted, with $watched changes"
[[ $("$new" get key/ --prefix --count-only) == "$written" ]]
succeeds restore --from "$work/archive" --revision 10 --dry-run
succeeds backup verify
echo "the standby took over with all $written writes; $(tail -n 1 "$work/said")"
