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
use_ports "$MAINSTAY_PORT" 2
declare -A node_of=([a]=0 [b]=1 [c]=2) # each site has one node

start() { # SITE PROGRAM: stops the node first, if it runs
  local n=${node_of[$1]} options=()
  [[ $1 == a ]] && options=(--archive "$work/archive")
  [[ $1 == b ]] && options=(--standby-of "$work/archive")
  [[ $1 == c ]] || options+=(--witness "127.0.0.1:$(mainstay_port 2)" --failover on --archive-ack after)
  [[ -z ${mainstay_pids[n]:-} ]] || stop "$n"
  mainstay=$2 serve "$n" "$work" --site "$1" --bootstrap "$(founder "$n")" "${options[@]}"
}

stop() { # N
  end_process "${mainstay_pids[$1]}"
  [[ $(tail -n 1 "$work/m$1.log") == *"the node has stopped"* ]] || fail "m$1 has not stopped cleanly"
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
end_process "${mainstay_pids[${node_of[a]}]}" KILL
succeeds put after failover
check_lock_and_lease
echo "the lock, the lease and the watch have lasted, with $watched changes"
[[ $("$new" get key/ --prefix --count-only) == "$written" ]]
succeeds restore --from "$work/archive" --revision 10 --dry-run
succeeds backup verify
echo "the standby took over with all $written writes; $(tail -n 1 "$work/said")"
