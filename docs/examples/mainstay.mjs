// A complete client for Mainstay in one file, for Node.js 26 or later. Copy it into your project.
// It retries at other nodes, applies each write once, renews leases, and keeps a view of a prefix.
// Keys and values are text. The manual explains it in "Clients for Python and JavaScript".

import { setTimeout as sleep } from "node:timers/promises";

const SILENCE_MS = 3000; // the time without a byte after which another node is tried
const quote = encodeURIComponent;
const pathOf = (/** @type {string} */ key) => `kv/?key_base64=${Buffer.from(key).toString("base64url")}`;
const text = (/** @type {string} */ encoded) => Buffer.from(encoded, "base64").toString();

/** @typedef {{id: string, isAlive: () => boolean}} Lease It certainly exists while it is alive. */
/** @typedef {Lease & {token: bigint, guard: string}} Lock Its token is for fencing. */

/** An error from a node. `code` tells errors apart, such as compare_failed and lock_not_held. */
export class Problem extends Error {
  /** @param {{status: number, code?: string, detail?: string}} document */
  constructor({ status, code = "", detail = `status ${status}` }) {
    super(detail);
    this.code = code;
    this.isTemporary = status >= 500 || status === 429;
  }
}

const isFinal = (/** @type {unknown} */ error) => error instanceof Problem && !error.isTemporary;
const LEASE_LOST = ["lease_not_found", "lock_lost", "acquisition_ended"];
const ignoreLostLease = (/** @type {Problem} */ error) =>
  isFinal(error) && !LEASE_LOST.includes(error.code) ? Promise.reject(error) : null;

/** Calls are retried for `patienceMs`. If they fail even so, a write may have happened. */
export class Client {
  /** @param {string[]} endpoints @param {Record<string, string>} headers such as Authorization */
  constructor(endpoints, headers = {}, patienceMs = 60_000) {
    this.endpoints = endpoints;
    this.headers = headers;
    this.patienceMs = patienceMs;
    this.node = 0;
  }

  /** The value and the revision that wrote it, or null and "0". @param {string} key */
  async get(key) {
    const query = JSON.stringify({ success: [{ range: { key_text: key } }] });
    const [pair] = (await this.call("POST", "txn", query)).operations[0].range.pairs;
    return { value: pair ? text(pair.value) : null, revision: String(pair?.mod_revision ?? 0) };
  }

  /** With `ifRevision` from `get`, it fails with compare_failed or exists after a change.
   * @param {string} key @param {string} value
   * @param {{lease?: Lease, ifRevision?: string | number, ifLock?: Lock}} options
   */
  async put(key, value, { lease, ifRevision, ifLock, ...unknown } = {}) {
    if (Object.keys(unknown)[0]) throw new TypeError(`unknown option ${Object.keys(unknown)[0]}`);
    const headers = Object.fromEntries(ifLock ? [["Mainstay-If-Lock", ifLock.guard]] : []);
    if (String(ifRevision) === "0") headers["If-None-Match"] = "*";
    else if (ifRevision) headers["If-Match"] = `"${ifRevision}"`;
    await this.call("PUT", `${pathOf(key)}&lease=${lease?.id ?? 0}`, value, headers);
  }

  delete = (/** @type {string} */ key) => this.call("DELETE", pathOf(key));

  /** Runs `work` with a lease. @template T @param {(lease: Lease) => Promise<T>} work */
  async withLease(work, ttlMs = 10_000) {
    const ended = new AbortController();
    let validUntil = performance.now() + ttlMs; // from the request: its response may be late
    const { id } = await this.call("POST", "leases", JSON.stringify({ ttl_ms: ttlMs }));
    const isAlive = () => !ended.signal.aborted && performance.now() < validUntil;
    const keepAlive = async () => {
      for (;;) {
        const pause = Math.max(0, validUntil - performance.now() - (ttlMs * 2) / 3);
        await sleep(pause, null, { signal: ended.signal });
        const sent = performance.now();
        await this.call("POST", `leases/${id}/keep-alive`);
        validUntil = sent + ttlMs;
      }
    };
    keepAlive().catch(() => ended.abort());
    try {
      return await work({ id, isAlive });
    } finally {
      ended.abort();
      await this.call("DELETE", `leases/${id}`, "", {}, ttlMs).catch(() => "it expires");
    }
  }

  /**
   * Waits for a lock and runs `work`, which passes it to `put` and stops unless it is alive.
   * @template T @param {string} name @param {(lock: Lock) => Promise<T>} work
   */
  async withLock(name, work, { value = "", ttlMs = 10_000 } = {}) {
    const path = `locks/${quote(name)}?wait_ms=86400000&progress_ms=1000&lease=`;
    for (;;) { // If the lease ends during the wait, a new one joins the queue.
      const done = await this.withLease(async (lease) => {
        const held = await this.call("PUT", path + lease.id, value, {}, Infinity).catch(ignoreLostLease);
        const guard = `${quote(name)}; token=${held?.token}`;
        return held ? { result: await work({ ...lease, token: BigInt(held.token), guard }) } : null;
      }, ttlMs);
      if (done) return done.result;
    }
  }

  /**
   * Keeps the key until `stop` is aborted, and writes it again whenever its lease has ended.
   * @param {string} key @param {string} value @param {AbortSignal} stop
   */
  async register(key, value, stop, ttlMs = 10_000) {
    while (!stop.aborted) {
      await this.withLease(async (lease) => {
        await this.put(key, value, { lease });
        while (lease.isAlive() && !stop.aborted) await sleep(100);
      }, ttlMs).catch(ignoreLostLease);
    }
  }

  /** Yields all keys with the prefix, now and after each change. @param {string} prefix */
  async *watch(prefix) {
    const path = `watch?prefix=${quote(prefix)}&initial=true&progress_ms=1000`;
    const view = /** @type {Map<string, string>} */ (new Map());
    // With this header the node says when to forget the id, and then sends all keys again.
    const headers = { Accept: "text/event-stream", "Last-Event-ID": "" };
    for (;;) {
      const node = this.node;
      try {
        for await (const { name, data, id } of this.#messages(node, "GET", path, "", headers)) {
          if (data.first) view.clear();
          for (const event of data.events ?? []) {
            if (event.type === "put") view.set(text(event.key), text(event.value));
            else view.delete(text(event.key));
          }
          headers["Last-Event-ID"] = id ?? headers["Last-Event-ID"];
          if ((name === "initial" || name === "change") && !data.more) yield new Map(view);
        }
      } catch (error) {
        if (isFinal(error)) throw error;
      }
      await this.#moveOn(node);
    }
  }

  /**
   * Sends a request below /v1/. All attempts have the same key, so it takes effect once.
   * @param {string} method @param {string} path @returns {Promise<any>}
   */
  async call(method, path, body = "", headers = {}, patienceMs = this.patienceMs) {
    const all = { "Idempotency-Key": crypto.randomUUID(), "Mainstay-Timeout-Ms": "2500", ...headers };
    for (const deadline = performance.now() + patienceMs; ; ) {
      const node = this.node;
      try {
        for await (const { name, data } of this.#messages(node, method, path, body, all)) {
          if (name === "result") return data;
          if (name === "problem") throw new Problem(data);
        }
        throw new Error("the response has ended early");
      } catch (error) {
        if (isFinal(error) || performance.now() > deadline) throw error;
      }
      await this.#moveOn(node);
    }
  }

  async #moveOn(/** @type {number} */ failed) {
    this.node = (failed + 1) % this.endpoints.length;
    await sleep(50 + 200 * Math.random());
  }

  /**
   * The server-sent events of a response; any other response counts as one `result`.
   * @param {number} node @param {string} method @param {string} path @param {string} body
   * @param {Record<string, string>} headers
   * @returns {AsyncGenerator<{name: string, data: any, id?: string}>}
   */
  async *#messages(node, method, path, body, headers) {
    const end = new AbortController();
    using silence = setTimeout(() => end.abort(new Error("the node is silent")), SILENCE_MS);
    try {
      const response = await fetch(`${this.endpoints[node]}/v1/${path}`, {
        method, body: body || null, headers: { ...this.headers, ...headers }, signal: end.signal,
      });
      const type = response.headers.get("Content-Type");
      if (type === "application/problem+json") throw new Problem(JSON.parse(await response.text()));
      if (!response.ok || !response.body) throw new Problem({ status: response.status });
      if (type !== "text/event-stream") return yield { name: "result", data: await response.json() };
      let rest = "";
      for await (const part of response.body.pipeThrough(new TextDecoderStream())) {
        silence.refresh();
        const blocks = (rest + part).split("\n\n");
        rest = blocks.pop() ?? "";
        for (const lines of blocks.map((block) => block.split("\n"))) {
          const [name, data, id] = ["event:", "data:", "id:"].map((field) =>
            lines.find((line) => line.startsWith(field))?.slice(field.length).trim());
          if (name && data) yield { name, data: JSON.parse(data), id };
        }
      }
    } finally {
      end.abort();
    }
  }
}
