// Keeps a page current while it is visible: fetches it again and changes only what differs, so that
// the focus, the selection and what the reader has opened or typed stay as they are.

const ANSWER_MS = 6000;
// This node is probed separately, because its page may wait for a member.
const PROBE_MS = 1000;
// A page whose update is later than this is not called live.
const LATE_MS = 3000;

const main = document.querySelector("main");
const connection = document.getElementById("connection");
const live = document.getElementById("live");
const pauseMs = Number(main.dataset.refresh);
// Since when each request has not been answered.
const lost = new Map();
let isPaused = false;
let updatedAt = Date.now();

const utc = (ms) => `${new Date(ms).toISOString().slice(0, 19)}Z`;

// What tells an entry of a list from its neighbours, so that it is never turned into another one.
function identity(node) {
  if (node.nodeName === "TR") return node.querySelector("a[href]")?.getAttribute("href");
  return node.dataset?.key;
}

function updateChildren(old, next) {
  const olds = [...old.childNodes];
  for (const child of [...next.childNodes]) {
    const wanted = identity(child);
    const at = olds.findIndex((node) => identity(node) === wanted);
    if (at < 0) {
      old.insertBefore(child, olds[0] ?? null);
      continue;
    }
    for (const skipped of olds.splice(0, at)) skipped.remove();
    update(olds.shift(), child);
  }
  for (const surplus of olds) surplus.remove();
}

function update(old, next) {
  if (old.isEqualNode(next)) return;
  if (old.nodeName !== next.nodeName) {
    old.replaceWith(next);
  } else if (old.nodeType !== Node.ELEMENT_NODE) {
    old.nodeValue = next.nodeValue;
  } else {
    for (const name of old.getAttributeNames()) {
      if (!next.hasAttribute(name) && name !== "open") old.removeAttribute(name);
    }
    for (const { name, value } of next.attributes) {
      if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    }
    updateChildren(old, next);
  }
}

function request(url, timeout) {
  return fetch(url, { headers: { Accept: "text/html" }, signal: AbortSignal.timeout(timeout) });
}

// Brings the page up to date with its present address.
export async function refresh() {
  const url = location.href;
  const response = await request(url, ANSWER_MS);
  if (response.redirected) return location.reload();
  const next = new DOMParser().parseFromString(await response.text(), "text/html");
  // An error of the node is a page, too; anything else is that of a proxy.
  if (!next.querySelector("main[data-probe]")) throw new Error(response.statusText);
  // Only this response says that the login has ended, because it has removed the cookie.
  if (response.status === 401) return document.body.replaceWith(next.body);
  if (url !== location.href) return;
  update(main, next.querySelector("main"));
  updatedAt = Date.now();
  main.dispatchEvent(new Event("updated"));
}

async function probe() {
  const response = await request(main.dataset.probe, PROBE_MS);
  if (!response.ok) throw new Error(response.statusText);
}

function showState() {
  const isLate = Date.now() - updatedAt > pauseMs + LATE_MS;
  live.textContent = isPaused || isLate ? `${isPaused ? "Paused" : "Waiting"} since ${utc(updatedAt)}` : "Live";
  live.classList.toggle("paused", isPaused || isLate);
  const [since] = lost.values();
  if (Boolean(since) === document.body.classList.contains("offline")) return;
  document.body.classList.toggle("offline", Boolean(since));
  connection.replaceChildren();
  if (!since) return;
  const others = [...main.querySelectorAll("a[data-console]")].map((link) => link.cloneNode(true));
  connection.append(`This node has not answered since ${since}, and the page is as old.`);
  if (others.length) connection.append(" Try another node:", ...others);
}

async function poll(ask) {
  if (!document.hidden && !isPaused) {
    try {
      await ask();
      lost.delete(ask);
    } catch {
      if (!lost.has(ask)) lost.set(ask, utc(Date.now()));
    }
  }
  if (!main.isConnected) return;
  showState();
  setTimeout(poll, pauseMs, ask);
}

if (pauseMs) {
  live.hidden = false;
  live.addEventListener("click", () => {
    isPaused = !isPaused;
    showState();
  });
  document.addEventListener("visibilitychange", showState);
  for (const ask of [refresh, probe]) setTimeout(poll, pauseMs, ask);
}
