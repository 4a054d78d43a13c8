#!/bin/sh
# Brings DIR/latest up to date, verifies it, and keeps it as DIR/hourly/TIME. The first backup of each day also becomes
# DIR/daily/DAY, and the last one of each release DIR/before-upgrade/TIME. Times are in UTC. Each of these directories is a
# whole backup for `bank restore`.
#
#   bank-backup.sh CONFIG DIR
#
# Generations are hard links, so each takes only the space of the states and of the newest file of each journal.
# KEEP_HOURLY and KEEP_DAILY set their numbers. A backup that fails removes none of them. `bank backup --follow` may write
# to DIR/latest at the same time. A generation has none of the events that it has added since the last image.
#
# If a shared file is damaged, the generations get the copy that the backup has fetched again. One that is still damaged is
# renamed to NAME.TIME.damaged, and the job fails. Only a job that succeeds clears the alert BankBackupOld.
set -eu
config=${1:?usage: bank-backup.sh CONFIG DIR}
dir=${2:?usage: bank-backup.sh CONFIG DIR}
keep_hourly=${KEEP_HOURLY:-24}
keep_daily=${KEEP_DAILY:-7}
keep_upgrades=3
for count in "$keep_hourly" "$keep_daily"; do
    case $count in
    0* | *[!0-9]*) echo "KEEP_HOURLY and KEEP_DAILY are numbers from 1 on, and $count is not" >&2 && exit 2 ;;
    esac
done
umask 077

is_followed() {
    [ -d "$dir/latest/followed" ]
}

# link_backup BACKUP COPY relies on a backup that never changes a file in place. It replaces the file, so links keep the old
# contents.
link_backup() (
    if is_followed; then
        exec 9>>"$dir/latest/lock"
        flock 9
    fi
    mkdir "$2"
    for file in "$1"/*; do
        case ${file##*/} in
        lock | followed) ;;
        *) cp -al "$file" "$2" ;;
        esac
    done
)

# keep FOLDER NAME COUNT [BACKUP] makes a generation unless it exists, and removes all but the newest COUNT of its folder.
keep() {
    mkdir -p "$1"
    rm -rf "$1/.partial" "$1/.expired"
    if [ ! -e "$1/$2" ]; then
        link_backup "${4:-$dir/latest}" "$1/.partial"
        sync -f "$1"
        mv "$1/.partial" "$1/$2"
    fi
    printf '%s\n' "$1"/[0-9][0-9][0-9][0-9]-* | sort | head -n "-$3" | while IFS= read -r old; do
        # After a clock was set back, the new generation may sort first.
        if [ "$old" != "$1/$2" ]; then
            mv "$old" "$1/.expired"
            rm -rf "$1/.expired"
        fi
    done
    sync -f "$1"
}

is_damaged() {
    [ -d "$1" ] && ! bank backup verify "$1" >/dev/null 2>&1
}

# link_journals BACKUP gives it the files of `latest` in place of the journal files that have not grown since.
link_journals() {
    for journal in "$1"/*.journal; do
        last=$(printf '%s\n' "$journal"/journal-* | sort | tail -n 1)
        for file in "$journal"/journal-*; do
            good=$dir/latest/${file#"$1"/}
            if [ -e "$good" ] && [ -z "$(find "$file" -samefile "$good")" ]; then
                if [ "$file" != "$last" ] || [ "$(wc -c <"$file")" = "$(wc -c <"$good")" ]; then
                    ln -f "$good" "$file"
                fi
            fi
        done
    done
}

# mend GENERATION tries the repair on a copy first, because the generation may be of another bank.
mend() {
    rm -rf "$dir/.trial"
    cp -al "$1" "$dir/.trial"
    link_journals "$dir/.trial"
    if ! is_damaged "$dir/.trial"; then
        link_journals "$1"
        echo "warning: $1 was damaged, and is repaired; check its volume" >&2
    else
        mv -T "$1" "$1.$now.damaged"
        echo "error: $1.$now.damaged cannot be restored; check its volume" >&2
        has_lost=yes
    fi
    rm -rf "$dir/.trial"
}

now=$(date -u +%Y-%m-%dT%H%M%SZ)
release=$(bank --version)
# The earlier release may be unable to restore what this one writes. Its job updates the last backup, but not `release`. A
# follower updates `latest` too, so the newest generation then stands for the job's last backup.
last=$dir/latest
if is_followed; then
    last=$(printf '%s\n' "$dir"/hourly/[0-9]*Z | tail -n 1)
fi
checks_all=
if [ -e "$last/backup.json" ]; then
    if [ "$(cat "$dir/release" 2>/dev/null)" != "$release" ] || [ -n "$(find "$last/backup.json" -newer "$dir/release")" ]; then
        keep "$dir/before-upgrade" "$now" "$keep_upgrades" "$last"
        echo "kept the last backup of the earlier release as $dir/before-upgrade/$now"
        echo "$release" >"$dir/release"
        checks_all=yes
    fi
fi

bank backup --config "$config" --to "$dir/latest" --no-report
echo "$release" >"$dir/release"
bank backup verify "$dir/latest"

# Each run checks the newest generation, which has every shared file, and a random one. The newest is repaired last, so an
# interrupted job leaves it damaged.
has_lost=
set -- "$dir"/before-upgrade/[0-9]*Z "$dir"/daily/[0-9]*[0-9] "$dir"/hourly/[0-9]*Z
if [ -n "$checks_all" ] || is_damaged "$(printf '%s\n' "$@" | tail -n 1)" || is_damaged "$(shuf -n 1 -e -- "$@")"; then
    for generation; do
        if is_damaged "$generation"; then
            mend "$generation"
        fi
    done
fi

keep "$dir/hourly" "$now" "$keep_hourly"
keep "$dir/daily" "${now%T*}" "$keep_daily"
# A follower may have renewed `latest` since this job did.
touch "$dir/release"
echo "kept as $dir/hourly/$now"
[ -z "$has_lost" ] || exit 1
bank backup --config "$config" --report "$dir/latest"
