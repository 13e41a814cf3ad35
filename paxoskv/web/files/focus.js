// Moves the focus. A late answer may take it only from a user who has not typed, or gone elsewhere, since the request.

import { model } from "./model.js";

let moves = 0;
let isDrawing = false;

// Call this before a request. It returns a function that says whether the user is still waiting for the answer.
export function watchUser() {
  const before = moves;
  return () => moves === before;
}

export function noticeMove() {
  moves += 1;
  model.focus = null;
}

// Draw, and move the focus to the requested element, or to the place of a focused element that was removed.
export function drawWithFocus(drawPage) {
  const had = document.activeElement;
  isDrawing = true;
  drawPage();
  const wanted = model.focus && document.querySelector(model.focus);
  if (wanted) {
    focus(wanted, model.caret);
    model.focus = null;
  } else if (!had.isConnected && document.activeElement === document.body)
    (document.getElementById("entry") ?? document.getElementById("main")).focus({ preventScroll: true });
  model.caret = null;
  isDrawing = false;
}

function focus(element, caret) {
  if (caret !== null) element.setSelectionRange(caret, caret);
  element.focus({ preventScroll: caret === null });
  element.closest("form")?.scrollIntoView({ block: "nearest" });
  const { top } = element.getBoundingClientRect();
  if (top < document.getElementById("trouble").offsetHeight || top > innerHeight) element.scrollIntoView();
}

// A user who answers a dialog is still busy with the action that opened it.
for (const kind of ["focusin", "input"])
  document.addEventListener(kind, ({ target }) => {
    if (!isDrawing && !target.closest("dialog")) noticeMove();
  });
