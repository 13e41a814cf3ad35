// Modal dialogs. model.dialog is {draw}, with a function that describes the content.

import { draw, h } from "./draw.js";
import { changed, model } from "./model.js";

const box = document.getElementById("dialog");

export function closeDialog() {
  model.dialog = null;
  changed();
}

export function drawDialog() {
  if (!model.dialog) {
    if (box.open) box.close(); // this restores the previous focus
    return draw(box);
  }
  draw(box, model.dialog.draw(model.dialog));
  if (!box.open) box.showModal();
}

// Return whether the user confirmed. The safe answer comes first, and has the focus.
export function confirmed({ title, text, yes, no }) {
  return new Promise((answer) => {
    const say = (isSure) => (event) => {
      if (event?.detail > 1) return; // the second half of the double click that has opened this
      closeDialog();
      answer(isSure);
    };
    const question = () => [
      h("h2", {}, title),
      h("p", {}, text),
      h(
        "p",
        { class: "actions" },
        h("button", { type: "button", onclick: say(false), autofocus: true }, no),
        h("button", { type: "button", class: "danger", onclick: say(true) }, yes),
      ),
    ];
    model.dialog = { draw: question, give_up: say(false) };
    changed();
  });
}

box.addEventListener("cancel", (event) => {
  event.preventDefault(); // by Escape
  if (model.dialog?.give_up) model.dialog.give_up();
  else closeDialog();
});
