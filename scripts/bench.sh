#!/usr/bin/env bash
# Runs one benchmark on real processes. Without arguments it lists them; `MODE --help` says what one
# measures, and its options.
#
#   scripts/bench.sh MODE [OPTIONS]

modes="$(dirname "$0")/bench"
if [[ ! -f "$modes/${1:-}.sh" ]]; then
  echo "usage: scripts/bench.sh MODE [OPTIONS], where MODE is one of:" >&2
  for file in "$modes"/*.sh; do
    about="$(sed -n '1,/^#$/s/^# //p' "$file" | tr '\n' ' ')"
    printf '  %-16s %s\n' "$(basename "$file" .sh)" "${about% }" >&2
  done
  exit 2
fi
described_in="$modes/$1.sh"
shift

# shellcheck source=scripts/measuring.sh
source "$(dirname "$0")/measuring.sh"
# shellcheck source=/dev/null
source "$described_in"
