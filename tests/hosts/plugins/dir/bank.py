"""A service with SQLite, whose transactions keep a sum at zero. Run it as `bank.py FILE MODE PAUSE`.

It prints a line once it works, and ends when its input does. It needs only Python, so that guests can run it too.
"""

import os
import random
import select
import sqlite3
import sys
from contextlib import closing

MODES = {
    "journal": "pragma journal_mode=delete",
    "wal": "pragma journal_mode=wal; pragma wal_autocheckpoint=50",
    "mmap": "pragma journal_mode=wal; pragma wal_autocheckpoint=50; pragma mmap_size=268435456",
}
ACCOUNTS = 4000


def is_sound(file):
    """Whether the database, after SQLite's own recovery, is intact and holds whole transactions only."""
    try:
        with closing(sqlite3.connect(file)) as database:
            totals = database.execute("select count(*), sum(balance) from accounts").fetchone()
            return totals == (ACCOUNTS, 0) and database.execute("pragma integrity_check").fetchall() == [("ok",)]
    except sqlite3.DatabaseError:
        return False


def main(file, mode, pause):
    database, chance = sqlite3.connect(file), random.Random(1)
    database.executescript(f"{MODES[mode]}; create table accounts (id integer primary key, balance, filler)")
    with database:
        database.executemany("insert into accounts values (?, 0, randomblob(3000))", [(n,) for n in range(ACCOUNTS)])
    os.write(1, b"ready\n")
    while not select.select([sys.stdin], [], [], chance.uniform(0, 2 * pause))[0]:
        with database:
            for amount in (7, -7, 3, -3):
                database.execute(
                    "update accounts set balance = balance + ? where id = ?", (amount, chance.randrange(ACCOUNTS))
                )


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], float(sys.argv[3]))
