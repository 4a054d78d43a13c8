"""Copies the journal of a bank into SQLite, each entry exactly once. docs/guides/books.md explains it.

BANK_URLS=redis://127.0.0.1:7101,redis://127.0.0.1:7104 python3 warehouse.py books.db [--follow]

To reconcile, compare this query with `bank export --accounts --at CURSOR`. The query includes world, and
omits accounts without transfers.

    SELECT account, sum(amount) FROM (
        SELECT payee AS account, amount FROM transfers UNION ALL SELECT payer, -amount FROM transfers
    ) GROUP BY account;

This query finds the payments under a key that your application has sent, including captures and refunds:

    SELECT stamp FROM entries
    WHERE type IN ('transfer', 'post') AND account = ? AND coalesce(request_key, key) = ?;

The metadata of an entry is a JSON object, or NULL:

    SELECT stamp FROM entries WHERE json_extract(metadata, '$.invoice') = '903';
"""

import argparse
import json
import os
import sqlite3
import sys
import time
from typing import Any

import redis

PAGE = 1000
BLOCK_MS = 5000
# Another server, or a later attempt, may have an answer.
TRY_AGAIN = {"BUSY", "NOQUORUM", "UNAVAILABLE"}

SCHEMA = """
CREATE TABLE IF NOT EXISTS entries (
    stamp TEXT PRIMARY KEY, type TEXT NOT NULL, account TEXT, key TEXT, memo TEXT, date TEXT, user TEXT,
    ref TEXT, request_key TEXT, reverses TEXT, metadata TEXT
);
CREATE TABLE IF NOT EXISTS transfers (
    stamp TEXT, place INTEGER, payer TEXT NOT NULL, payee TEXT NOT NULL, amount INTEGER NOT NULL,
    PRIMARY KEY (stamp, place)
);
CREATE TABLE IF NOT EXISTS restores (stamp TEXT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS progress (cursor TEXT NOT NULL);
INSERT INTO progress SELECT '0' WHERE NOT EXISTS (SELECT * FROM progress);
"""
FIELDS = ("type", "account", "key", "memo", "date", "user", "ref", "request_key", "reverses", "metadata")

Entry = tuple[str, dict[str, str]]


class Journal:
    """The stream of a bank. All servers give the same entries, so any of them may answer."""

    def __init__(self, urls: list[str]) -> None:
        self.servers = [redis.Redis.from_url(url, decode_responses=True, socket_timeout=30) for url in urls]

    def after(self, cursor: str, wait: bool) -> list[Entry]:
        """Returns the next entries. It tries one server after the other until it has an answer."""
        while True:
            try:
                block = BLOCK_MS if wait else None
                reply: Any = self.servers[0].xread({"journal": cursor}, count=PAGE, block=block)
                return list(reply[0][1]) if reply else []
            except redis.AuthenticationError:
                raise
            except (redis.ResponseError, redis.ConnectionError, redis.TimeoutError) as error:
                if isinstance(error, redis.ResponseError) and str(error).partition(" ")[0] not in TRY_AGAIN:
                    raise
                print(f"asking the next server: {error}", file=sys.stderr)
            self.servers.append(self.servers.pop(0))
            time.sleep(0.2)


def store(db: sqlite3.Connection, entries: list[Entry]) -> str:
    """Inserts entries, and returns the stamp after which the next read begins."""
    for stamp, fields in entries:
        if fields["type"] == "restore" and rewind(db, stamp, fields["backup"]):
            return fields["backup"]
        columns = [fields.get(name) for name in FIELDS]
        db.execute("INSERT INTO entries VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", [stamp, *columns])
        # The transfers of other entries only say what is reserved or released.
        if fields["type"] in ("transfer", "post"):
            for place, one in enumerate(json.loads(fields["transfers"])):
                row = (stamp, place, one["from"], one["to"], int(one["amount"]))
                db.execute("INSERT INTO transfers VALUES (?, ?, ?, ?, ?)", row)
    return entries[-1][0]


def rewind(db: sqlite3.Connection, restore: str, backup: str) -> bool:
    """Deletes all rows after the backup's stamp. Does so only once, because the restore is read again."""
    if db.execute("INSERT OR IGNORE INTO restores VALUES (?)", [restore]).rowcount == 0:
        return False
    db.execute("DELETE FROM entries WHERE stamp > ?", [backup])
    db.execute("DELETE FROM transfers WHERE stamp > ?", [backup])
    print(f"the bank was restored; reading again from {backup}", file=sys.stderr)
    return True


def add_missing_columns(db: sqlite3.Connection) -> None:
    """Upgrades a database that lacks some fields. Its rows are copied again, so that they get them too."""
    present = {row[1] for row in db.execute("PRAGMA table_info(entries)")}
    missing = [name for name in FIELDS if name not in present]
    if not missing:
        return
    print(f"the copy lacks {', '.join(missing)}; reading the journal again", file=sys.stderr)
    with db:
        db.execute("UPDATE progress SET cursor = '0'")
        db.execute("DELETE FROM entries")
        db.execute("DELETE FROM transfers")
        for name in missing:
            db.execute(f"ALTER TABLE entries ADD COLUMN {name} TEXT")


def main() -> None:
    parser = argparse.ArgumentParser(description="Copies the journal of the bank at $BANK_URLS into SQLite.")
    parser.add_argument("database", help="the file, which is created if it is missing")
    parser.add_argument("--follow", action="store_true", help="wait for new entries instead of exiting")
    arguments = parser.parse_args()

    journal = Journal(os.environ.get("BANK_URLS", "redis://127.0.0.1:7101").split(","))
    db = sqlite3.connect(arguments.database)
    db.executescript(SCHEMA)
    add_missing_columns(db)
    while True:
        (cursor,) = db.execute("SELECT cursor FROM progress").fetchone()
        if entries := journal.after(cursor, wait=arguments.follow):
            # The rows and the cursor change in one transaction, so no crash loses or repeats an entry.
            with db:
                db.execute("UPDATE progress SET cursor = ?", [store(db, entries)])
        elif not arguments.follow:
            return


if __name__ == "__main__":
    main()
