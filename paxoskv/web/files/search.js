// The search field. Its text goes into the URL when the user stops typing.

import { h } from "./draw.js";
import { changed, go, model } from "./model.js";

const TYPING_MS = 200;
let typing = null;

export function searchFor({ text = "" }, label) {
  const type = ({ target }) => {
    model.search = target.value;
    changed();
    clearTimeout(typing);
    typing = setTimeout(search, TYPING_MS);
  };
  return h(
    "form",
    { role: "search", onsubmit: (event) => event.preventDefault() },
    h("input", {
      id: "search",
      type: "search",
      placeholder: label,
      "aria-label": label,
      autocomplete: "off",
      autocapitalize: "off",
      spellcheck: "false",
      value: model.search ?? text,
      oninput: type,
    }),
  );
}

function search() {
  if (model.search === null) return;
  go({ ...model.place, text: model.search, after: null, from: null });
  model.search = null;
}
