# The preamble of the scripts that upgrade from an earlier program: their arguments, a working
# directory, and the end of every process that they start.
#
# To be sourced by bash with the arguments OLD_PROGRAM [NEW_PROGRAM] [BASE_PORT], which become `old`,
# `new` and `port`. Without NEW_PROGRAM, the release profile is built.

# shellcheck shell=bash

old="$(realpath -e "${1:?name the earlier program}")"
new="${2:+$(realpath -e "$2")}"
port="${3:-24579}"

cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
if [[ -z $new ]]; then
  cargo build --quiet --locked --release -p mainstay-cli --bin mainstay
  new="$(realpath "${CARGO_TARGET_DIR:-target}/release/mainstay")"
fi

# shellcheck source=scripts/measuring.sh
source scripts/measuring.sh
trap 'clean_up 2>/dev/null' EXIT # the shell would report each killed node
trap 'exit 130' INT TERM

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
