"""Uses the generated package `mainstay` at the node whose URL is the argument."""

import importlib
import inspect
import io
import json
import pkgutil
import sys
import typing

import mainstay
from mainstay.api.keys import delete_key, get_key, put_key
from mainstay.api.leases import keep_lease_alive
from mainstay.api.locks import acquire_lock, get_lock, release_lock
from mainstay.api.watches import watch
from mainstay.models import Change, LockGranted, Problem
from mainstay.types import File


def body(text: str) -> File:
    return File(io.BytesIO(text.encode()))


client = mainstay.Client(sys.argv[1], raise_on_unexpected_status=True)

# Every read that needs no argument gets a response that the client can parse.
reads = 0
for found in pkgutil.walk_packages(mainstay.__path__, "mainstay."):
    module = importlib.import_module(found.name)
    call = getattr(module, "sync_detailed", None)
    if call and '"method": "get"' in inspect.getsource(module):
        parameters = inspect.signature(call).parameters.values()
        if sum(it.default is it.empty for it in parameters) == 1:
            call(client=client)
            reads += 1
assert reads > 25, reads

grant = acquire_lock.sync("/jobs/", client=client, ttl_ms=600_000, idempotency_key="one")
assert isinstance(grant, LockGranted) and grant.ttl_ms == 600_000, grant
assert typing.get_type_hints(keep_lease_alive.sync)["id"] is type(grant.lease) is str
assert keep_lease_alive.sync_detailed(grant.lease, client=client).status_code == 200
assert get_lock.sync("/jobs/", client=client).holders[0].token == grant.token
assert acquire_lock.sync("/jobs/", client=client, ttl_ms=1_000).code == "held"

guard = f"/jobs/; token={grant.token}"
written = put_key.sync("a/b", client=client, body=body("1"), lease=grant.lease, mainstay_if_lock=guard)
assert written.created, written
assert put_key.sync("a/b", client=client, body=body("2"), if_none_match="*").code == "exists"
assert get_key.sync("a/b", client=client).payload.read() == b"1"

events = watch.sync(client=client, prefix="a/", from_revision=written.revision, once=True)
data = [line.removeprefix("data:") for line in events.splitlines() if line.startswith("data:")]
change = Change.from_dict(json.loads(data[0]))
assert (change.revision, change.events[0].value) == (written.revision, "MQ=="), change

assert watch.sync(client=client, key="a", from_revision="999", progress_ms=100, once=True) == ""

assert release_lock.sync("/jobs/", client=client, token=grant.token).deleted == "1"
late = delete_key.sync("a/b", client=client, mainstay_if_lock=guard)
assert isinstance(late, Problem) and late.code == "lock_not_held", late
print("done")
