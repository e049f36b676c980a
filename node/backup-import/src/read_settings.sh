# shellcheck shell=bash disable=SC2034
# Runs a settings file as the script of release 0.6 does, with the defaults of that script. Prints a name and a value for
# each variable, and for each word of a list. Both end with a zero byte.
set -euo pipefail
settings=$1

# The settings may print something.
exec 3>&1 >/dev/null

export HOME=~
BACKUP_FLAGS=(--stop)
KEEP=(--keep-within 2d --keep-daily 7 --keep-weekly 4)
DUMP_TIMEOUT=1h
FOLDER=/var/backups/swarm
OVERDUE_AFTER=26h
READ_BACK=true
RETRY_AFTER=(5s 30s 2m)
declare -A DUMPS=()
RESTIC_PASSWORD_FILE=/etc/swarmd/passphrase

# An editor on Windows may have added carriage returns and a byte order mark.
text=$(LC_ALL=C sed $'s/\r$//; 1s/^\xef\xbb\xbf//' "$settings")
set -o allexport
# shellcheck source=/dev/null
source <(printf '%s\n' "$text") 3>&-
set +o allexport

print_values() {
    local value
    for value in "${@:2}"; do
        printf '%s\0%s\0' "$1" "$value" >&3
    done
}

for name in HOME DUMP_TIMEOUT "${!RESTIC_@}" "${!AWS_@}" "${!SWARM_@}"; do
    print_values "$name" "${!name:-}"
done
print_values BACKUP_FLAGS "${BACKUP_FLAGS[@]}"
print_values KEEP "${KEEP[@]}"
for name in "${!DUMPS[@]}"; do
    print_values dump_names "$name"
    print_values dump_commands "${DUMPS[$name]}"
done
for name in restic swarmctl; do
    ! declare -F "$name" || print_values functions "$name"
done

# An `exit` in the settings would otherwise look like a file that sets nothing.
print_values end ''
