// A list says what it leaves out, so that nobody takes a part for the whole.

import { h } from "./draw.js";
import { toText } from "./ids.js";
import { who } from "./login.js";

export function showLimit() {
  const text = "Only what your roles may read is shown.";
  return who().is_limited && h("p", { id: "limit", key: "limit", class: "quiet" }, text);
}

// For the lists that have no folders to show the prefix of an address.
export function showScope({ prefix }) {
  const start = h("bdi", {}, toText(prefix) ?? "(no text)");
  return [showLimit(), prefix && h("p", { class: "quiet" }, "Only names that begin with ", start, " are shown.")];
}

// What stands in the place of such a list if it is empty.
export function showNone(kind, { after }) {
  const among = who().is_limited ? " among those that your roles may read" : "";
  return h("p", { class: "quiet", role: "status" }, `No ${after ? "further " : ""}${kind} was found${among}.`);
}
