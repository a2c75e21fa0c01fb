// Keeps a page current while it is visible: fetches it again and changes only what differs, so that
// the focus, the selection and what the reader has opened or typed stay as they are.

const ANSWER_MS = 6000;
// This node is probed separately, because its page may wait for a member.
const PROBE_MS = 1000;

const main = document.querySelector("main");
const connection = document.getElementById("connection");
const live = document.getElementById("live");
const pauseMs = Number(main.dataset.refresh);
// Since when each URL has not been answered.
const lost = new Map();
let isPaused = false;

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
    const [olds, nexts] = [[...old.childNodes], [...next.childNodes]];
    nexts.forEach((child, at) => (olds[at] ? update(olds[at], child) : old.append(child)));
    for (const surplus of olds.slice(nexts.length)) surplus.remove();
  }
}

async function take(response) {
  if (response.status === 401 || response.redirected) return location.reload();
  const next = new DOMParser().parseFromString(await response.text(), "text/html");
  // An error of the node is a page, too; anything else is that of a proxy.
  if (!next.querySelector("main[data-probe]")) throw new Error(response.statusText);
  update(main, next.querySelector("main"));
  main.dispatchEvent(new Event("updated"));
}

function expectSuccess(response) {
  if (!response.ok) throw new Error(response.statusText);
}

function showConnection() {
  const [since] = lost.values();
  if (Boolean(since) === document.body.classList.contains("offline")) return;
  document.body.classList.toggle("offline", Boolean(since));
  connection.replaceChildren();
  if (!since) return;
  const others = [...main.querySelectorAll("a[data-console]")].map((link) => link.cloneNode(true));
  connection.append(`This node has not answered since ${since}, and the page is as old.`);
  if (others.length) connection.append(" Try another node:", ...others);
}

async function poll(url, timeout, use) {
  if (!document.hidden && !isPaused && document.getSelection().isCollapsed) {
    try {
      const options = { headers: { Accept: "text/html" }, signal: AbortSignal.timeout(timeout) };
      await use(await fetch(url, options));
      lost.delete(url);
    } catch {
      if (!lost.has(url)) lost.set(url, `${new Date().toISOString().slice(0, 19)}Z`);
    }
    showConnection();
  }
  setTimeout(poll, pauseMs, url, timeout, use);
}

if (pauseMs) {
  live.hidden = false;
  live.addEventListener("click", () => {
    isPaused = !isPaused;
    live.textContent = isPaused ? "Paused" : "Live";
    live.classList.toggle("paused", isPaused);
  });
  setTimeout(poll, pauseMs, location.href, ANSWER_MS, take);
  setTimeout(poll, pauseMs, main.dataset.probe, PROBE_MS, expectSuccess);
}
