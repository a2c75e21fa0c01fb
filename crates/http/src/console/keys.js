// Shows keys with their values and history, and follows changes, through the native API.
// Keys and values are bytes from anybody: they reach the page as text only.

const PAGE = 200;
const HISTORY = 20;
const CHANGES = 200;
const SHOWN_BYTES = 64 * 1024;

const at = (id) => document.getElementById(id);
const decoder = new TextDecoder("utf-8", { fatal: true });
let prefix = new Uint8Array();
let cursor = null;
let count = 0;
let chosen = null;
let source = null;

// ---- bytes ----------------------------------------------------------------------------------

const bytes = (base64) => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
const base64 = (data) => btoa(Array.from(data, (byte) => String.fromCharCode(byte)).join(""));

// Bytes as text, or in hexadecimal if they are none.
function legible(data) {
  const part = data.subarray(0, SHOWN_BYTES);
  const more = data.length > part.length ? ` … (${data.length} bytes)` : "";
  try {
    return decoder.decode(part) + more;
  } catch {
    const digits = Array.from(part.subarray(0, 1024), (byte) => byte.toString(16).padStart(2, "0"));
    return `0x${digits.join("")}${data.length > 1024 ? ` … (${data.length} bytes)` : more}`;
  }
}

// ---- elements -------------------------------------------------------------------------------

function element(name, text, ...children) {
  const made = document.createElement(name);
  if (text !== null) made.textContent = text;
  made.append(...children);
  return made;
}

function say(text) {
  at("connection").textContent = text;
}

// ---- the API --------------------------------------------------------------------------------

async function ask(path, parameters) {
  const query = new URLSearchParams(parameters).toString().replaceAll("+", "%20");
  const answer = await fetch(`${path}?${query}`, { signal: AbortSignal.timeout(8000) });
  if (answer.ok || answer.status === 404) return answer;
  const problem = await answer.json().catch(() => ({ detail: answer.statusText }));
  throw Object.assign(new Error(problem.detail), { code: problem.code });
}

async function list(next) {
  const parameters = { prefix_base64: base64(prefix), limit: PAGE, keys_only: true };
  if (next) parameters.cursor = next;
  const page = await (await ask("/v1/kv", parameters)).json();
  if (!next) at("list").replaceChildren();
  at("list").append(...page.pairs.map((pair) => entry(pair.key)));
  cursor = page.cursor;
  at("more").hidden = !cursor;
  tell(Number(page.count));
}

function tell(keys) {
  count = keys;
  at("found").textContent = `${count} ${count === 1 ? "key" : "keys"}`;
}

function entry(key) {
  const button = element("button", legible(bytes(key)));
  button.dataset.key = key;
  button.addEventListener("click", () => attempt(() => show(key)));
  return element("li", null, button);
}

async function version(key, revision) {
  const parameters = { key_base64: key };
  if (revision) parameters.revision = revision;
  const answer = await ask("/v1/kv/", parameters);
  if (answer.status === 404) return null;
  const number = (name) => answer.headers.get(`Mainstay-${name}`);
  return {
    value: new Uint8Array(await answer.arrayBuffer()),
    created: number("Create-Revision"),
    modified: number("Mod-Revision"),
    version: Number(number("Version")),
    lease: number("Lease"),
  };
}

async function show(key) {
  chosen = key;
  for (const button of at("list").querySelectorAll("button")) {
    button.setAttribute("aria-current", button.dataset.key === key);
  }
  at("chosen").textContent = legible(bytes(key));
  const newest = await version(key);
  if (chosen !== key) return;
  if (!newest) {
    at("detail").replaceChildren(element("p", "This key does not exist any more."));
    return;
  }
  const facts = element("dl", null);
  for (const [name, value] of [
    ["size", `${newest.value.length} bytes`],
    ["created", `at revision ${newest.created}`],
    ["written", `at revision ${newest.modified}, version ${newest.version}`],
    ["lease", newest.lease === "0" ? "none" : newest.lease],
  ]) facts.append(element("dt", name), element("dd", value));
  const history = element("ol", null);
  at("detail").replaceChildren(element("pre", legible(newest.value)), facts,
    element("h2", "Earlier values"), history);
  await earlier(key, newest, history);
}

async function earlier(key, newest, history) {
  let last = newest;
  for (let count = 0; last.version > 1 && count < HISTORY && chosen === key; count += 1) {
    try {
      last = await version(key, (BigInt(last.modified) - 1n).toString());
    } catch (error) {
      if (error.code !== "compacted") throw error;
      history.append(element("li", "Earlier versions were compacted."));
      return;
    }
    if (!last) return;
    history.append(element("li", `revision ${last.modified}`, element("pre", legible(last.value))));
  }
  if (newest.version === 1) history.append(element("li", "None: it was written once."));
}

// ---- changes --------------------------------------------------------------------------------

function follow() {
  source?.close();
  source = null;
  const wanted = at("live").checked;
  at("followed").hidden = !wanted;
  if (!wanted) return;
  at("changes").replaceChildren();
  const query = new URLSearchParams({ prefix_base64: base64(prefix) });
  source = new EventSource(`/v1/watch?${query}`);
  source.addEventListener("open", () => say(""));
  source.addEventListener("error", () => say("The watch is interrupted; it goes on by itself."));
  source.addEventListener("change", (message) => {
    const change = JSON.parse(message.data);
    for (const event of change.events) note(change.revision, event);
  });
}

function note(revision, event) {
  const key = legible(bytes(event.key));
  const value = event.type === "put" ? ` = ${legible(bytes(event.value)).slice(0, 200)}` : "";
  const what = event.type === "put" ? "" : " was deleted";
  at("changes").prepend(element("li", `${revision}: ${key}${what}${value}`));
  while (at("changes").childElementCount > CHANGES) at("changes").lastElementChild.remove();
  const shown = [...at("list").querySelectorAll("button")].find((one) => one.dataset.key === event.key);
  if (event.type === "delete") {
    shown?.parentElement.remove();
    tell(count - 1);
  } else if (!shown && event.version === "1") {
    tell(count + 1);
    const added = entry(event.key);
    added.firstElementChild.className = "new";
    at("list").prepend(added);
  }
  if (event.key === chosen) attempt(() => show(chosen));
}

// ---- what the reader does ---------------------------------------------------------------------

async function attempt(action) {
  try {
    await action();
    say("");
  } catch (error) {
    say(error.name === "TimeoutError" ? "This node does not answer." : error.message);
  }
}

function search() {
  prefix = new TextEncoder().encode(at("prefix").value);
  history.replaceState(null, "", `#${encodeURIComponent(at("prefix").value)}`);
  follow();
  attempt(() => list(null));
}

at("search").addEventListener("submit", (event) => { event.preventDefault(); search(); });
at("live").addEventListener("change", follow);
at("more").addEventListener("click", () => attempt(() => list(cursor)));
at("prefix").value = decodeURIComponent(location.hash.slice(1));
search();
