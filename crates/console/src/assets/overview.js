// Shows the values of a chart at the pointer, or at the point that the arrow keys choose.

const main = document.querySelector("main");
// Both stand outside of the content, which is replaced every second.
const [cursor, tip] = ["cursor", "tip"].map((id) => element("div", "", { id, hidden: true }));
tip.setAttribute("role", "status");
document.body.append(cursor, tip);
// The chart, and how many steps before now the point is.
let point = null;

function element(name, textContent, properties) {
  return Object.assign(document.createElement(name), { textContent, ...properties });
}

function show(chart, back) {
  point = chart && { chart, back: Math.min(Math.max(back, 0), Number(chart.dataset.steps)) };
  cursor.hidden = tip.hidden = !point;
  if (!point) return;
  const seconds = (point.back * chart.dataset.stepMs) / 1000;
  const age = seconds < 60 ? `${seconds} s` : `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
  tip.replaceChildren(element("small", seconds ? `${age} ago` : "now"));
  for (const line of chart.querySelectorAll("[data-values]")) {
    const value = line.dataset.values.split(",").at(-1 - point.back) || "–";
    const row = element("div", `${line.firstChild.textContent} `, { className: line.className });
    row.append(element("b", /\d/.test(value) ? `${value} ${chart.dataset.unit}` : value));
    tip.append(row);
  }
  const plot = chart.querySelector(".plot").getBoundingClientRect();
  const x = plot.right - (plot.width * point.back) / chart.dataset.steps;
  const isLeft = x + tip.offsetWidth + 24 > document.documentElement.clientWidth;
  const top = `${plot.top + scrollY}px`;
  Object.assign(cursor.style, { top, left: `${x + scrollX}px`, height: `${plot.height}px` });
  const left = Math.max(0, isLeft ? x - tip.offsetWidth - 10 : x + 10);
  Object.assign(tip.style, { top, left: `${left + scrollX}px` });
}

function follow(event) {
  const chart = event.target.closest(".chart");
  if (!chart) return show(null);
  const plot = chart.querySelector(".plot").getBoundingClientRect();
  show(chart, Math.round(((plot.right - event.clientX) / plot.width) * chart.dataset.steps));
}

main.addEventListener("pointermove", follow);
main.addEventListener("pointerdown", follow);
main.addEventListener("mouseleave", () => show(null));
main.addEventListener("focusin", ({ target }) => {
  if (target.matches(":focus-visible")) show(target.closest(".chart"), 0);
});
main.addEventListener("focusout", () => show(null));
main.addEventListener("updated", () => show(point?.chart.isConnected && point.chart, point?.back));
main.addEventListener("keydown", (event) => {
  const [chart, step] = [event.target.closest(".chart"), { ArrowLeft: 1, ArrowRight: -1 }[event.key]];
  if (event.key === "Escape") show(null);
  if (!chart || !step) return;
  event.preventDefault();
  show(chart, (point?.back ?? 0) + step);
});
