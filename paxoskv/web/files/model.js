// The state of the page. Elements are drawn from it, and never read. Code that modifies it calls `changed`. The node's
// responses are in `answers.js`, and unsaved edits in `drafts.js`.

import { address, placeIn } from "./place.js";

export const model = {
  place: placeIn(location.hash),
  search: null, // typed into the search, and not yet in the address
  dialog: null, // what is asked of the person: {draw, ...}
  notice: null, // what has been done last, for some seconds
  isRaw: false, // whether JSON is shown as it is stored
  focus: null, // a selector: what gets the keyboard as soon as it is there, unless the user moves on first
  caret: null, // where the cursor goes in that field
  pointed: null, // the moment that is selected in a chart: {title, at}
};

const NOTICE_MS = 5000;

let isDue = false;
let show = () => {};

export function drawWith(view) {
  show = view;
}

// Schedule one redraw for all changes until then.
export function changed() {
  if (isDue) return;
  isDue = true;
  setTimeout(() => {
    isDue = false;
    show();
  });
}

// Show the result of an action.
export function say(notice) {
  model.notice = notice;
  changed();
  setTimeout(() => {
    if (model.notice !== notice) return;
    model.notice = null;
    changed();
  }, NOTICE_MS);
}

// Replace the current place without adding a history entry. Links add one.
export function go(place) {
  history.replaceState(null, "", address(place));
  model.place = placeIn(location.hash);
  changed();
}
