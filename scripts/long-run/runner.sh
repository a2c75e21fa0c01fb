# Runs the parts of scripts/long-run.sh within a time budget, and prints what each has covered.
# It knows nothing about the parts themselves. To be sourced by bash.
#
# The part NAME is the function part_NAME, with "_" for "-". It runs in a subshell with `set -e`, and
# must call `covered` at least once. The caller sets `out`, the directory for results, and `seed`.

# shellcheck shell=bash disable=SC2154 # the caller sets `out` and `seed`

# A part that takes this much longer than its share is assumed to hang, and is ended.
OVERRUN_SECONDS_MAX=3600
# A long item may exceed the share of its part, but the later parts keep this much of their usual time.
RESERVED_PERCENT=75

parts=()
declare -A usual_minutes=() item_minutes=()

define_part() { # NAME MINUTES: by default, parts run in the order in which they are defined
    parts+=("$1")
    usual_minutes[$1]=$2
}

define_long_items() { # MINUTES ITEM...: of lists; other items are assumed to take at most about a minute
    local item
    for item in "${@:2}"; do item_minutes[$item]=$1; done
}

minutes_of_item() { echo "${item_minutes[${1##*::}]:-0}"; } # ITEM: a test's module path is ignored

usual_minutes_of() { # PART...
    local name sum=0
    for name; do sum=$((sum + usual_minutes[$name])); done
    echo "$sum"
}

now() { echo "$SECONDS"; }

# ---- for the parts ------------------------------------------------------------------------------

# Whether the part may still start something that takes this long and cannot be interrupted.
has_time_for() { # SECONDS
    local end=$(($(now) + $1))
    (($(now) < part_deadline && (end <= part_deadline || end <= reserved_from)))
}

seconds_left() { # at least 1
    local left=$((part_deadline - $(now)))
    echo $((left > 0 ? left : 1))
}

covered() { echo "$1" >>"$out/$part.covered"; } # LINE: adds it to the summary

# Runs a command, and adds the lines of its output that FILTER prints to the summary. It fails if
# either of them fails, so a command that succeeds without testing anything is noticed.
summarised_by() { # FILTER COMMAND...
    local output=$out/$part.output failed=0
    "${@:2}" 2>&1 | tee "$output" || failed=$?
    "$1" <"$output" >>"$out/$part.covered" || failed=$?
    rm "$output"
    return "$failed"
}

# Calls FUNCTION for each item for which the part has time, and at least for one. The seed decides the
# order of equally long items, so that runs on a slow machine leave out different ones.
sample() { # PLURAL_NOUN FUNCTION ITEM...
    local item items minutes status ran=0 failed=() left_out=()
    mapfile -t items < <(shortest_first "${@:3}")
    for item in "${items[@]}"; do
        minutes=$(minutes_of_item "$item")
        if ((ran > 0)) && ! has_time_for $((minutes * 60)); then
            ((minutes == 0)) || item+=" (about $minutes min)"
            left_out+=("$item")
            continue
        fi
        echo "==> $item"
        # With `||` instead, `set -e` would have no effect inside the function.
        set +e
        (set -e; "$2" "$item")
        status=$?
        set -e
        ((status == 0)) || failed+=("$item")
        ran=$((ran + 1))
    done
    covered "ran $ran of ${#items[@]} $1"
    for item in "${failed[@]}"; do covered "failed: $item"; done
    for item in "${left_out[@]}"; do covered "left out for lack of time: $item"; done
    ((ran > 0 && ${#failed[@]} == 0))
}

shortest_first() { # ITEM...: prints one on each line
    local item
    for item; do
        printf '%04d %s\t%s\n' "$(minutes_of_item "$item")" "$(sha256sum <<<"$seed $item")" "$item"
    done | sort | cut -f 2
}

# ---- the run ------------------------------------------------------------------------------------

# Each part gets a share of the time that is still left, in proportion to its usual minutes. So later
# parts get what an earlier one has not used, and make up for one that took longer.
run_parts() { # MINUTES PART...
    local minutes=$1 started deadline failed=() incomplete=() interrupted=""
    local part share reserved_from verdict
    shift
    started=$(now)
    deadline=$((started + minutes * 60))
    trap 'interrupted=yes' INT TERM HUP
    while (($#)) && [[ -z $interrupted ]]; do
        part=$1
        share=$(((deadline - $(now)) * usual_minutes[$part] / $(usual_minutes_of "$@")))
        shift
        reserved_from=$((deadline - $(usual_minutes_of "$@") * 60 * RESERVED_PERCENT / 100))
        run_part $((share > 0 ? share : 0))
        [[ $verdict == passed ]] || failed+=("$part")
        ! grep --quiet "left out for lack of time" "$out/$part.covered" || incomplete+=("$part")
        rm "$out/$part.covered"
    done
    trap - INT TERM HUP
    report "The run took $(as_minutes $(($(now) - started))) of a budget of $minutes min."
    ((${#incomplete[@]} == 0)) || report "These parts need more minutes to cover everything: ${incomplete[*]}."
    (($# == 0)) || report "These parts did not run: $*."
    ((${#failed[@]} == 0)) || report "These parts did not pass: ${failed[*]}. Their logs are in $out/."
    (($# + ${#failed[@]} == 0)) && report "Every part passed."
}

run_part() { # SECONDS: runs `part`, and sets `verdict`
    local began part_deadline limit worker
    began=$(now)
    part_deadline=$((began + $1))
    limit=$((part_deadline + OVERRUN_SECONDS_MAX))
    echo "==> $part has $(as_minutes "$1"); its log is $out/$part.log" >&2
    : >"$out/$part.covered"
    set -m # a separate process group, which can be ended as a whole
    { set +m; "part_${part//-/_}"; } </dev/null &>"$out/$part.log" &
    worker=$!
    set +m
    while kill -0 "$worker" 2>/dev/null && [[ -z $interrupted ]] && (($(now) < limit)); do
        sleep 0.2 || true # Ctrl-C ends it, too
    done

    if [[ -n $interrupted ]]; then
        verdict=INTERRUPTED
    elif kill -0 "$worker" 2>/dev/null; then
        verdict="TIMED OUT"
    elif wait "$worker" && [[ -s $out/$part.covered ]]; then
        verdict=passed
    else
        verdict=FAILED
    fi
    kill -- "-$worker" 2>/dev/null || true
    report "$part: $verdict after $(as_minutes $(($(now) - began)))"
    [[ -s $out/$part.covered ]] || covered "it has reported no coverage"
    report "$(sed 's/^/    /' "$out/$part.covered")"
}

report() { echo "$1" | tee -a "$out/summary.txt"; }

as_minutes() { echo "$(($1 / 60)) min $(($1 % 60)) s"; } # SECONDS
