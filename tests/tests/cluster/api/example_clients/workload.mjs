// Uses the example client for JavaScript until the steps of a scenario are done, and checks the result.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, Problem } from "../../../../../docs/examples/mainstay.mjs";

const ENDPOINTS = (process.env.MAINSTAY_ENDPOINTS ?? "").split(",");
const TTL_MS = 3000;
const EXPECTED_CODES = ["exists", "compare_failed", "lock_not_held", "lease_not_found"];

/** @param {number} node */
const clientAt = (node) => new Client([...ENDPOINTS.slice(node), ...ENDPOINTS.slice(0, node)]);

/** @param {Client} client */
function addUnderLock(client) {
  return client.withLock("locks/adding", async (lock) => {
    const { value } = await client.get("counts/locked");
    await client.put("counts/locked", String(Number(value) + 1), { ifLock: lock });
  }, { ttlMs: TTL_MS });
}

/** @param {Client} client */
async function addIfUnchanged(client) {
  const { value, revision } = await client.get("counts/compared");
  await client.put("counts/compared", String(Number(value) + 1), { ifRevision: revision });
}

/** How often `add` has succeeded at two clients. @param {(client: Client) => Promise<void>} add */
async function count(add) {
  let added = 0;
  await Promise.all([clientAt(0), clientAt(1)].map(async (client) => {
    while (!existsSync(process.env.MAINSTAY_STEPS_DONE ?? "")) {
      try {
        await add(client);
        added += 1;
      } catch (error) {
        if (!(error instanceof Problem && EXPECTED_CODES.includes(error.code))) throw error;
      }
      await sleep(20);
    }
  }));
  assert.ok(added > 0);
  return String(added);
}

/** Follows the counts until they are final. A counter never goes back in a view. */
async function lastView() {
  let highest = 0;
  for await (const view of clientAt(0).watch("counts/")) {
    assert.ok(Number(view.get("counts/locked") ?? 0) >= highest);
    highest = Number(view.get("counts/locked") ?? 0);
    if (view.has("counts/done")) return Object.fromEntries(view);
  }
  assert.fail("a watch never ends");
}

const main = clientAt(2);

/** @param {boolean} isThere */
async function waitForMember(isThere) {
  for await (const view of main.watch("members/")) {
    if (view.has("members/a") === isThere) return;
  }
}

await main.put("counts/deleted", "");
const stop = new AbortController();
const registered = clientAt(0).register("members/a", "10.0.0.1", stop.signal, TTL_MS);
const viewed = lastView();
const [locked, compared] = await Promise.all([count(addUnderLock), count(addIfUnchanged)]);

// The registration comes back after its lease was revoked.
await waitForMember(true);
for (const { lease } of (await main.call("GET", "kv?prefix=members/")).pairs) {
  // The last outage may have ended the lease just now.
  await main.call("DELETE", `leases/${lease}`).catch((error) => {
    if (error.code !== "lease_not_found") throw error;
  });
}
await waitForMember(true);
stop.abort();
await registered;
await waitForMember(false);

await main.delete("counts/deleted");
await main.put("counts/done", "");
assert.deepEqual(await viewed, { "counts/locked": locked, "counts/compared": compared, "counts/done": "" });
console.log("every addition counts once");
