"use strict";
// Tooltips: show the title of a mark without the browser's delay.
const tip = document.createElement("div");
tip.id = "tip";
tip.hidden = true;
document.body.append(tip);
for (const mark of document.querySelectorAll(".tip")) {
  const text = mark.firstElementChild.textContent;
  mark.firstElementChild.remove();
  mark.addEventListener("pointerenter", () => {
    const box = mark.getBoundingClientRect();
    tip.textContent = text;
    tip.hidden = false;
    const left = box.left + box.width / 2 - tip.offsetWidth / 2;
    tip.style.left = Math.max(4, Math.min(left, innerWidth - tip.offsetWidth - 4)) + "px";
    tip.style.top = box.top + scrollY - tip.offsetHeight - 6 + "px";
  });
  mark.addEventListener("pointerleave", () => { tip.hidden = true; });
}
// Clicking a curve's label hides everything of its colour in that chart.
for (const svg of document.querySelectorAll(".charts svg")) {
  for (const name of svg.querySelectorAll("text")) {
    const ink = name.getAttribute("fill");
    if (!svg.querySelector(`polyline[stroke="${ink}"]`)) continue;
    name.classList.add("toggle");
    name.addEventListener("click", () => {
      const hidden = name.classList.toggle("off");
      for (const part of svg.querySelectorAll(`polyline[stroke="${ink}"],circle[fill="${ink}"]`)) {
        part.style.display = hidden ? "none" : "";
      }
    });
  }
}
