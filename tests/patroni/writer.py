"""An application that inserts rows at every node that takes them, and remembers what was acknowledged."""

import contextlib
import itertools
import threading
import time
import typing

import psycopg2
from database import PORTS
from support import eventually, require


class Row(typing.NamedTuple):
    acknowledged: float
    id: int
    node: str
    # A demotion ends all connections, so a node was primary from the first row of one to its last.
    connection: int


@contextlib.contextmanager
def connect(node):
    connection = psycopg2.connect(host="127.0.0.1", port=PORTS[node], user="postgres", connect_timeout=10)
    with contextlib.closing(connection):
        connection.autocommit = True
        yield connection.cursor()


class Writer:
    def __init__(self, primary):
        with connect(primary) as cursor:
            cursor.execute("CREATE TABLE rows (id bigint PRIMARY KEY)")
        self.rows = []
        self.ids = itertools.count()
        for node in PORTS:
            threading.Thread(target=self.write, args=(node,), daemon=True).start()

    def write(self, node):
        for connection in itertools.count():
            with contextlib.suppress(psycopg2.Error), connect(node) as cursor:
                while True:
                    cursor.execute("SELECT pg_is_in_recovery()")
                    if cursor.fetchone() == (False,):
                        number = next(self.ids)
                        cursor.execute("INSERT INTO rows VALUES (%s)", (number,))
                        self.rows.append(Row(time.monotonic(), number, node, connection))
                    time.sleep(0.1)
            time.sleep(0.25)

    def next_row(self):
        count = len(self.rows)
        eventually("a row is written", lambda: len(self.rows) > count)
        return self.rows[-1]

    def longest_pause(self, since):
        """The longest time without an acknowledged row, from `since` to the next row."""
        self.next_row()
        times = [since, *sorted(row.acknowledged for row in self.rows if row.acknowledged > since)]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def check(self):
        """There were never two primaries, and the present one has every acknowledged row."""
        primary = self.next_row().node
        rows = sorted(self.rows)
        turns = [key for key, _ in itertools.groupby(rows, lambda row: (row.node, row.connection))]
        require(len(turns) == len(set(turns)), f"two primaries took rows in turn: {turns}")
        with connect(primary) as cursor:
            cursor.execute("SELECT id FROM rows")
            lost = {row.id for row in rows} - {number for (number,) in cursor}
        require(not lost, f"{primary} lacks acknowledged rows: {sorted(lost)}")
