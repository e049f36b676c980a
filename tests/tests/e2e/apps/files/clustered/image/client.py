#!/usr/bin/python3
"""The client of the clustered programs: `client PROGRAM write` and `client PROGRAM read`.

`write` stores new texts until it is stopped, and appends each acknowledged one to a file in /acks.
`read` prints all texts.
"""

import base64
import json
import os
import random
import socket
import subprocess
import sys
import time
import uuid
from typing import Any, Protocol

import pymongo
import pymongo.errors

TIMEOUT_SECONDS = 5
WRITE_PAUSE_SECONDS = 0.5
MONGO_ALREADY_INITIALIZED = 23


class Store(Protocol):
    def write(self, text: str) -> None: ...

    def read(self) -> list[str]: ...


class Galera:
    def query(self, statements: str) -> list[str]:
        host = random.choice(["db1", "db2", "db3"])
        command = ["mariadb", "--skip-ssl", "-h", host, "-uapp", "-psecret", "-NBe", statements, "app"]
        return subprocess.check_output(command, text=True, timeout=TIMEOUT_SECONDS).split()

    def write(self, text: str) -> None:
        self.query(f"CREATE TABLE IF NOT EXISTS texts (text CHAR(32) PRIMARY KEY); INSERT INTO texts VALUES ('{text}')")

    def read(self) -> list[str]:
        return self.query("SET wsrep_sync_wait = 1; SELECT text FROM texts")


class Mongo:
    def __init__(self) -> None:
        address = "mongodb://root:secret@mongo1,mongo2,mongo3/?replicaSet=rs0&w=majority"
        client: pymongo.MongoClient[dict[str, str]] = pymongo.MongoClient(address, timeoutMS=TIMEOUT_SECONDS * 1000)
        self.texts = client.app.texts

    def write(self, text: str) -> None:
        self.texts.insert_one({"_id": text})

    def read(self) -> list[str]:
        return [document["_id"] for document in self.texts.find()]


class Nats:
    def request(self, subject: str, payload: str) -> Any:
        """Returns the answer of JetStream, over a new connection to any server."""
        host = random.choice(["nats1", "nats2", "nats3"])
        inbox = uuid.uuid4().hex

        with socket.create_connection((host, 4222), TIMEOUT_SECONDS) as connection:
            lines = ['CONNECT {"verbose": false}', f"SUB {inbox} 1", f"PUB {subject} {inbox} {len(payload)}", payload]
            connection.sendall("".join(f"{line}\r\n" for line in lines).encode())

            received = connection.makefile()
            next(line for line in received if line.startswith("MSG"))
            answer = json.loads(received.readline())

        if "error" in answer:
            raise RuntimeError(answer["error"])
        return answer

    def write(self, text: str) -> None:
        self.request("$JS.API.STREAM.CREATE.texts", json.dumps({"name": "texts", "num_replicas": 3}))
        self.request("texts", text)

    def read(self) -> list[str]:
        count = self.request("$JS.API.STREAM.INFO.texts", "")["state"]["last_seq"]
        answers = (self.request("$JS.API.STREAM.MSG.GET.texts", json.dumps({"seq": n + 1})) for n in range(count))
        return [base64.b64decode(answer["message"]["data"]).decode() for answer in answers]


def write_until_stopped(store: Store) -> None:
    with open(f"/acks/{uuid.uuid4().hex}", "a", buffering=1) as acknowledged:
        while True:
            text = uuid.uuid4().hex
            try:
                store.write(text)
                print(text, file=acknowledged)
            except Exception as error:
                print(error, file=sys.stderr)
            time.sleep(WRITE_PAUSE_SECONDS)


def create_mongo_user() -> None:
    client: pymongo.MongoClient[Any] = pymongo.MongoClient(serverSelectionTimeoutMS=120_000)
    password = os.environ["MONGO_INITDB_ROOT_PASSWORD"]
    client.admin.command("createUser", os.environ["MONGO_INITDB_ROOT_USERNAME"], pwd=password, roles=["root"])


def initiate_replica_set(hosts: list[str]) -> None:
    client: pymongo.MongoClient[Any] = pymongo.MongoClient(
        hosts[0], directConnection=True, username="root", password=os.environ["PASSWORD"]
    )
    members = [{"_id": number, "host": host} for number, host in enumerate(hosts)]

    try:
        client.admin.command("replSetInitiate", {"_id": "rs0", "members": members})
    except pymongo.errors.OperationFailure as error:
        if error.code != MONGO_ALREADY_INITIALIZED or not os.environ.get("TOLERANT"):
            raise


def main() -> None:
    program, action, *arguments = sys.argv[1:]
    stores: dict[str, type[Store]] = {"galera": Galera, "mongo": Mongo, "nats": Nats}

    if action == "write":
        write_until_stopped(stores[program]())
    elif action == "read":
        print("\n".join(stores[program]().read()))
    elif action == "create-user":
        create_mongo_user()
    else:
        initiate_replica_set(arguments)


main()
