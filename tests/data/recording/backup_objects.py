"""Reads a decrypted backup from standard input, and writes its objects as one encoded `StoreSnapshot`.

`protocol/backup/src/lib.rs` describes the format. The objects keep the bytes that the release has written.
"""

import io
import sys

# The number of the field `BackupPart.objects`.
OBJECTS_FIELD = 2


def read_varint(stream: io.BytesIO) -> int:
    value = 0
    shift = 0
    while True:
        byte = stream.read(1)[0]
        value |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            return value


def objects_of(part: bytes) -> bytes:
    """Returns the objects of an encoded `BackupPart`, all of whose fields begin with their length."""
    stream = io.BytesIO(part)
    while stream.tell() < len(part):
        field = read_varint(stream) >> 3
        content = stream.read(read_varint(stream))
        if field == OBJECTS_FIELD:
            return content
    return b""


backup = sys.stdin.buffer
if backup.readline() != b"swarm backup 1\n":
    sys.exit("this is no decrypted backup without volumes")

while length := backup.read(4):
    part = backup.read(int.from_bytes(length, "big"))
    sys.stdout.buffer.write(objects_of(part))
