#!/bin/sh
# Brings DIR/latest up to date, verifies it, and keeps it as DIR/hourly/TIME. The first backup of each day also becomes
# DIR/daily/DAY. Times are in UTC. Each of these directories is a whole backup for `bank restore`.
#
#   bank-backup.sh CONFIG DIR
#
# Generations are hard links, so each takes only the space of the states and of the newest file of each journal.
# KEEP_HOURLY and KEEP_DAILY set their numbers. A backup that fails removes none of them.
set -eu
config=${1:?usage: bank-backup.sh CONFIG DIR}
dir=${2:?usage: bank-backup.sh CONFIG DIR}
keep_hourly=${KEEP_HOURLY:-24}
keep_daily=${KEEP_DAILY:-7}
for count in "$keep_hourly" "$keep_daily"; do
    case $count in
    0* | *[!0-9]*) echo "KEEP_HOURLY and KEEP_DAILY are numbers from 1 on, and $count is not" >&2 && exit 2 ;;
    esac
done
umask 077

# keep FOLDER NAME COUNT makes a generation unless it exists, and removes all but the newest COUNT of its folder.
keep() {
    mkdir -p "$1"
    rm -rf "$1/.partial" "$1/.expired"
    if [ ! -e "$1/$2" ]; then
        # A backup never changes a file in place. It replaces the file, so links keep the old contents.
        cp -al "$dir/latest" "$1/.partial"
        rm -f "$1/.partial/lock"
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

bank backup --config "$config" --to "$dir/latest"
bank backup verify "$dir/latest"
now=$(date -u +%Y-%m-%dT%H%M%SZ)
keep "$dir/hourly" "$now" "$keep_hourly"
keep "$dir/daily" "${now%T*}" "$keep_daily"
echo "kept as $dir/hourly/$now"
