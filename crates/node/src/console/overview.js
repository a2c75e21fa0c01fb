// Replaces the state on the page with a new one every second while the page is visible.
// The node renders it; this script only keeps what the reader has opened, focused and scrolled.

// With the second that the node waits for a member, a silent one is shown within two.
const PAUSE_MS = 900;
const ANSWER_MS = 4000;
const state = document.getElementById("state");
const connection = document.getElementById("connection");
let lost = null;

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

async function look() {
  const selects = !document.getSelection().isCollapsed;
  if (!document.hidden && !selects) {
    try {
      const answer = await fetch("/console/state", { signal: AbortSignal.timeout(ANSWER_MS) });
      if (!answer.ok) throw new Error(answer.statusText);
      take(await answer.text());
      lost = null;
      connection.textContent = "";
    } catch {
      lost ??= new Date();
      const since = lost.toLocaleTimeString();
      connection.textContent = `This node has not answered since ${since}; the page is as old.`;
    }
  }
  setTimeout(look, PAUSE_MS);
}

setTimeout(look, PAUSE_MS);
