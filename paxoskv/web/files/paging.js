// One page of a long list, with the links to the next page and the first.

import { h } from "./draw.js";
import { address } from "./place.js";

// The parts of an address that say where a page begins.
const CURSORS = {
  after: { id: "next", onward: "Continue", back: "First page" },
  from: { id: "further", onward: "More schedules", back: "First schedules" },
  before: { id: "older", onward: "Older versions", back: "Latest versions" },
};

// The first link stays in its place while a page loads, and on the last page, so that it keeps the focus.
export function paged(place, cursor, next, ...content) {
  const { id, onward, back } = CURSORS[cursor];
  const to = (start) => address({ ...place, [cursor]: start });
  return h(
    "div",
    { id: `page-${cursor}`, class: "paged" },
    h("div", {}, content),
    (next || place[cursor]) &&
      h(
        "p",
        { class: "actions pager" },
        h("a", { id, class: "button", href: to(next || place[cursor]), "aria-disabled": !next && "true" }, onward),
        place[cursor] && h("a", { class: "button", href: to(null) }, back),
      ),
  );
}

// Scroll to the top of a list whose page has turned between two places.
export function showTop(from, to) {
  if (["view", "prefix", "order", "key", "queue", "state"].some((part) => from[part] !== to[part])) return;
  const turned = Object.keys(CURSORS).find((cursor) => from[cursor] !== to[cursor]);
  if (turned) document.getElementById(`page-${turned}`)?.scrollIntoView();
}
