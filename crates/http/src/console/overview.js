// Replaces the state on the page with a new one every second while the page is visible.
// The node renders it; this script only keeps what the reader has opened, focused and scrolled.

// With the second that the node waits for a member, a silent one is shown within two.
const PAUSE_MS = 900;
const ANSWER_MS = 4000;
// Likewise for this node, which is probed separately because its state may wait for a member.
const PROBE_MS = 1000;
const state = document.getElementById("state");
const connection = document.getElementById("connection");
// Since when each URL has not been answered.
const lost = new Map();

function take(text) {
  const next = new DOMParser().parseFromString(text, "text/html").body;
  for (const open of state.querySelectorAll("details[open]")) {
    next.querySelector(`#${CSS.escape(open.id)}`)?.setAttribute("open", "");
  }
  const scrolled = [...state.querySelectorAll(".wide")].map((box) => box.scrollLeft);
  const focused = path(document.activeElement);
  state.replaceChildren(...next.childNodes);
  state.querySelectorAll(".wide").forEach((box, at) => { box.scrollLeft = scrolled[at] ?? 0; });
  if (focused) find(focused)?.focus({ preventScroll: true });
}

// Where an element is within the state, as the positions of its ancestors.
function path(element) {
  const steps = [];
  for (let at = element; at && at !== state; at = at.parentElement) {
    if (!at.parentElement) return null;
    steps.unshift([...at.parentElement.children].indexOf(at));
  }
  return state.contains(element) && element !== state ? steps : null;
}

function find(steps) {
  return steps.reduce((element, step) => element?.children[step], state);
}

async function poll(url, timeout, use) {
  const selects = !document.getSelection().isCollapsed;
  if (!document.hidden && !selects) {
    try {
      const answer = await fetch(url, { signal: AbortSignal.timeout(timeout) });
      if (!answer.ok) throw new Error(answer.statusText);
      use(await answer.text());
      lost.delete(url);
    } catch {
      if (!lost.has(url)) lost.set(url, new Date().toLocaleTimeString());
    }
    const [since] = lost.values();
    connection.textContent = since ? `This node has not answered since ${since}; the page is as old.` : "";
  }
  setTimeout(poll, PAUSE_MS, url, timeout, use);
}

setTimeout(poll, PAUSE_MS, "/console/state", ANSWER_MS, take);
setTimeout(poll, PAUSE_MS, "/livez", PROBE_MS, () => {});
