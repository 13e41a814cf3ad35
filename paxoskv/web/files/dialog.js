// Modal dialogs. model.dialog is {draw, give_up}: functions that describe the content, and that answer Escape.

import { draw, h } from "./draw.js";
import { changed, model } from "./model.js";

const box = document.getElementById("dialog");

export function openDialog(dialog) {
  model.dialog?.give_up(); // otherwise its action would wait for ever
  model.dialog = dialog;
  changed();
}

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
    openDialog({ draw: question, give_up: say(false) });
  });
}

// Say what is too important for a notice, which goes away by itself.
export function inform(title, text) {
  const close = h("button", { type: "button", onclick: closeDialog }, "Close");
  const message = () => [h("h2", {}, title), h("p", {}, text), h("p", { class: "actions" }, close)];
  openDialog({ draw: message, give_up: closeDialog });
}

// Ask whether to make a change that the node has refused, and throw unless the user confirms. A user who has moved on
// is not asked, because the question would interrupt typing, or seem to be about another key.
export async function insist(question, reason, isWaiting) {
  if (!isWaiting() || model.dialog) throw new Error(`Nothing was changed, because ${reason}. Try again.`);
  if (!(await confirmed({ ...question, no: "Cancel" }))) throw new Error("Nothing was changed");
}

box.addEventListener("cancel", (event) => {
  event.preventDefault(); // by Escape
  model.dialog?.give_up();
});
