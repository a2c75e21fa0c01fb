// Small aids on the page for keys, which works without them.

// Every click in the tree loads a page, which would begin at the top of a long list again.
const tree = document.querySelector(".tree");
const marks = tree?.querySelectorAll("[aria-current], [aria-expanded=true]") ?? [];
const below = marks[marks.length - 1]?.getBoundingClientRect().top - tree?.getBoundingClientRect().top;
if (below > tree?.clientHeight * 0.8) tree.scrollTop = below - tree.clientHeight / 3;

addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.matches("input")) return;
  event.preventDefault();
  document.getElementById("search")?.focus();
});
