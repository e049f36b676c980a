# shellcheck shell=bash
# Compares the differences that a case finds with its rows in exceptions.tsv.
#
# Checks also run in subshells, so the state is in files of SCRATCH: `listed` has the rows of the
# case, `seen` those that have applied, and `unlisted` a report of each other difference.

# `select_rows TABLE CASE` leaves out the first field. No row applies to Compose.
select_rows() {
    if [[ $CASE_TOOL == compose ]]; then
        return
    fi
    awk -F '\t' -v name="$2" -v context="${SWARM_CONTEXT:-}" \
        '$1 == name && ($2 != "sent" || context != "")' "$1" | cut -f 2-
}

# Prints the line in cases/ that is running. Fails if there is none.
current_line() {
    local frame file
    for ((frame = 1; frame < ${#BASH_SOURCE[@]}; frame++)); do
        file=${BASH_SOURCE[frame]}
        if [[ ${file%/*} == */cases ]]; then
            sed -n "${BASH_LINENO[frame - 1]}s/^ *//p" "$file"
            return 0
        fi
    done
    return 1
}

last_command() {
    cat "$SCRATCH/command"
}

# Prints the row that lists a check, or an outcome, of the last command.
row_of() {
    COMMAND=$(last_command) CHECK=$1 awk -F '\t' \
        '$2 == ENVIRON["COMMAND"] && $3 == ENVIRON["CHECK"] { print; found = 1 } END { exit !found }' \
        "$SCRATCH/listed"
}

# A refusal and a warning count only with the text that their row gives.
has_text_of_row() {
    local kind text
    IFS=$'\t' read -r kind _ _ text <<<"$1"
    if [[ $kind == refused || $kind == warned ]]; then
        grep -qF -- "$text" "$SCRATCH"/{warnings,stdout,stderr}
    fi
}

# Records that a check has failed, or that the last command had an outcome such as `(succeeds)`.
differs() {
    local row
    if row=$(row_of "$1") && has_text_of_row "$row"; then
        echo "$row" >>"$SCRATCH/seen"
    else
        report_unlisted "$1"
    fi
}

# The case goes on after a failed check, so that one difference hides no other.
note_failed_line() {
    local line
    if line=$(current_line); then
        differs "$line"
    fi
}

# The later steps depend on the refused command, so the case ends.
end_as_refused() {
    differs '(refused)'
    exit 0
}

# A check fails again in each function through which it returns, and is reported only once.
report_unlisted() {
    local heading
    heading="--- not listed: $(last_command)"$'\t'$1
    if grep -qxF -- "$heading" "$SCRATCH/unlisted"; then
        return 0
    fi

    {
        echo "$heading"
        server ps --all --filter "name=$PROJECT" --format '{{.Names}}: {{.Status}}'
        tail --quiet --lines 20 "$SCRATCH"/{stdout,stderr}
    } >>"$SCRATCH/unlisted"
}

# Makes a check at the moment when the last command has returned.
#
# After a command that is listed as `late`, the check would pass or fail by luck. It then counts as
# a difference in any event, and waits for the effect, which must still arrive.
at_once() {
    local late_row
    late_row=late$'\t'$(last_command)

    if grep -qxF -- "$late_row" "$SCRATCH/listed" && ! row_of "$(current_line)" >/dev/null; then
        echo "$late_row" >>"$SCRATCH/seen"
        eventually "$@"
    else
        "$@"
    fi
}

# Prints how the case has departed from its rows.
surprises() {
    cat "$SCRATCH/unlisted"
    grep -vxFf "$SCRATCH/seen" "$SCRATCH/listed" | sed 's/^/--- listed, but not seen: /' || true
}
