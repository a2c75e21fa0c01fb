// Small aids on the page for keys, which works without them.

import { refresh } from "./console.js";

// A branch opens and closes in place, so that the page and the focus stay where they are.
addEventListener("click", (event) => {
  const branch = event.target.closest(".tree a[aria-expanded][href]");
  if (!branch || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  history.pushState(null, "", branch.href);
  refresh().catch(() => location.reload());
});
addEventListener("popstate", () => refresh().catch(() => location.reload()));

// A click on a key loads a page, which would begin at the top of a long list again.
const tree = document.querySelector(".tree");
const marks = tree?.querySelectorAll("[aria-current], [aria-expanded=true]") ?? [];
const below = marks[marks.length - 1]?.getBoundingClientRect().top - tree?.getBoundingClientRect().top;
if (below > tree?.clientHeight * 0.8) tree.scrollTop = below - tree.clientHeight / 3;

addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.matches("input")) return;
  event.preventDefault();
  document.getElementById("search")?.focus();
});
