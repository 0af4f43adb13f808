"""Inserts rows at the PostgreSQL of the given host. Prints the key, the server and the time of each acknowledged row."""

import contextlib
import sys
import time
import uuid

import psycopg2

while True:
    try:
        with contextlib.closing(psycopg2.connect(host=sys.argv[1], user="postgres", connect_timeout=30)) as connection:
            connection.autocommit = True
            cursor = connection.cursor()
            while True:
                key = uuid.uuid4().hex
                cursor.execute("insert into writes values (%s) returning inet_server_addr()", [key])
                print(key, cursor.fetchone()[0], time.time(), flush=True)
                time.sleep(0.005)
    except psycopg2.Error as error:
        print(time.time(), error, file=sys.stderr, flush=True)
        time.sleep(0.02)
