#!/bin/sh
# Appends each new entry of a bank's journal to FILE, as a line of JSON. It continues where FILE ends, and runs until it is
# stopped. Release 0.8.0 shipped this script, and installed copies must keep working.
#
#   bank-journal.sh CONFIG FILE
set -eu
config=${1:?usage: bank-journal.sh CONFIG FILE}
file=${2:?usage: bank-journal.sh CONFIG FILE}
umask 077
touch "$file"

# A power failure may have left a part of a line.
if [ "$(tail -c 1 "$file" | wc -l)" -eq 0 ]; then
    truncate -s "-$(tail -n 1 "$file" | wc -c)" "$file"
fi

set --
if [ -s "$file" ]; then
    last=$(tail -n 1 "$file" | sed -n 's/^{"stamp":"\([0-9-]*\)".*/\1/p')
    set -- --from "(${last:?the last line of $file is no entry; name another file}"
fi
exec bank export --config "$config" --json --follow "$@" >>"$file"
