#!/usr/bin/env bash
# Runs a command beside four busy loops, and delays each of its syncs. Tests must pass there, too.
#
#   scripts/slow-machine.sh SYNC_MS COMMAND...
#   scripts/slow-machine.sh 80 cargo test --workspace
#
# A delay other than 0 needs strace.

set -euo pipefail

if (($# < 2)) || [[ ! $1 =~ ^(0|[1-9][0-9]{0,3})$ ]]; then
  echo "usage: $0 SYNC_MS COMMAND..., with SYNC_MS from 0 to 9999" >&2
  exit 2
fi
slow_syncs=()
(($1 == 0)) || slow_syncs=(strace --follow-forks --seccomp-bpf --output=/dev/null
  "--trace=fsync,fdatasync" "--inject=fsync,fdatasync:delay_exit=${1}ms")

for _ in 1 2 3 4; do
  # A loop ends with this script, however that ends.
  while kill -0 $$ 2>/dev/null; do
    for ((count = 0; count < 100000; count++)); do :; done
  done &
done
"${slow_syncs[@]}" "${@:2}"
