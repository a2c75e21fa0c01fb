# Holds the simulator against what scenario files imply, and against real processes.
#
#   scripts/bench.sh two-worlds [--files N] [--real N] [--failovers N] [--seed N] [--binary MAINSTAY]
#                               [--chaos CHAOS]
#
# It generates --files (500) scenario files with overlapping faults, and computes from each file
# alone the least pause and loss that it must cause. No figure of the simulator may be lower. The
# first --real (20) files have only faults of real processes, and are played on those, too: the
# verdicts must be the same, and the pauses within a second or a fifth of each other.
#
# It also generates --failovers (6) files in which the primary site is lost. Each runs with ten seeds
# in the simulator, and three times on real processes. The simulator's worst RTO and RPO must not be
# below the real ones.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

files=500 real=20 failovers=6 seed=1 chaos=""
read_options "$@"
((real + failovers == 0)) || build_mainstay
[[ -n "$chaos" ]] || chaos="$(build mainstay-chaos chaos)"

machine
python3 scripts/bench/two_worlds.py --files "$files" --real "$real" --failovers "$failovers" \
  --seed "$seed" --jobs "$(nproc)" --chaos "$chaos" --mainstay "$mainstay"
