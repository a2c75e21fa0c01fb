"""Fills a store with keys that no API server reads, to give it a size."""

import random
from concurrent.futures import ThreadPoolExecutor

from sandbox import expect
from server import Server, encoded

# The size of a typical pod. Random bytes keep the size from depending on compression.
VALUE_BYTES = 7_000
KEYS_PER_TRANSACTION = 64


def _transactions(mib: int) -> int:
    return -(-(mib << 20) // (VALUE_BYTES * KEYS_PER_TRANSACTION))


def fill(member: Server, mib: int) -> None:
    def write(transaction: int) -> None:
        values = random.Random(transaction)
        puts = [
            {
                "key": encoded(f"/filler/{transaction}/{at}"),
                "value": encoded(values.randbytes(VALUE_BYTES)),
            }
            for at in range(KEYS_PER_TRANSACTION)
        ]
        member.call("/v3/kv/txn", {"success": [{"request_put": put} for put in puts]})

    with ThreadPoolExecutor(2) as pool:
        list(pool.map(write, range(_transactions(mib))))


def expect_filled(member: Server, mib: int) -> None:
    found, wanted = len(member.stored_keys("/filler/")), _transactions(mib) * KEYS_PER_TRANSACTION
    expect(found == wanted, f"{member.url} has {found} of {wanted} keys")
