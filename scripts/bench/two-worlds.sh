# Holds the simulator against what scenario files imply, and against real processes.
#
#   scripts/bench.sh two-worlds [--files N] [--real N] [--seed N] [--binary MAINSTAY] [--chaos CHAOS]
#
# It generates --files (500) scenario files with overlapping faults, and computes from each file
# alone the least pause and loss that it must cause. No figure of the simulator may be lower. The
# first --real (20) files have only faults of real processes, and are played on those, too: the
# verdicts must be the same, and the pauses within a second or a fifth of each other.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

files=500 real=20 seed=1 chaos=""
read_options "$@"
((real == 0)) || build_mainstay
[[ -n "$chaos" ]] || chaos="$(build mainstay-chaos chaos)"

machine
python3 scripts/bench/two_worlds.py --files "$files" --real "$real" --seed "$seed" \
  --jobs "$(nproc)" --chaos "$chaos" --mainstay "$mainstay"
