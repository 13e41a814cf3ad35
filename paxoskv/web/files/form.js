// The form for a key: what is typed goes into its draft at once.

import { confirmed } from "./dialog.js";
import { showDifference } from "./difference.js";
import { h } from "./draw.js";
import { baseOf, conflictOf, discard, isTyped, save, type } from "./drafts.js";
import { HOLDER } from "./expiry.js";
import { bytes, prose } from "./format.js";
import { NEW } from "./ids.js";
import { formatted, isJson } from "./json.js";
import { go, model } from "./model.js";
import { isChosen, showTtl } from "./ttl.js";

const PLAIN = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
const EDITABLE_BYTES = 64 << 10; // VALUE_BYTES_SHOWN in entry_encoding.py
const MOVED = "This key has changed since you began to edit. Save will show you that change first.";

// entry: what the key holds now, where it is known.
export function showForm(draft, entry = null) {
  const theirs = conflictOf(draft);
  const onsubmit = (event) => {
    event.preventDefault();
    if (!theirs?.exists) save(draft); // Enter never overwrites
  };
  const hasMoved = !theirs && !draft.isSaving && entry && entry.modified !== draft.was.modified;
  return h(
    "form",
    { id: "draft", key: "draft", class: "edit", onsubmit },
    draft.id === NEW && nameField(draft),
    theirs && h("div", { id: "conflict", key: "conflict", tabindex: "-1" }, conflict(draft, theirs)),
    valueField(draft),
    showTtl(draft.ttl, theirs ?? baseOf(draft), (ttl) => type(draft, { ttl })),
    hasMoved && h("p", { key: "moved", class: "quiet", role: "status" }, MOVED),
    h("p", { class: "complaint", role: "alert" }, prose(draft.complaint)),
    actions(draft, theirs),
  );
}

function nameField(draft) {
  const oninput = ({ target }) => type(draft, { name: target.value });
  return h("label", {}, "Key", h("input", { ...PLAIN, required: true, value: draft.name, oninput }));
}

function valueField(draft) {
  const value = draft.value.replaceAll("\r\n", "\n");
  const oninput = ({ target }) => type(draft, { value: withEndings(draft, target.value) });
  const rows = value.split("\n").length + 1; // for browsers that lack `field-sizing`
  return h("label", {}, "Value", h("textarea", { ...PLAIN, rows, value, oninput }));
}

// The draft has the line endings of the stored value. The field has only "\n".
function withEndings({ was }, text) {
  return was.value_text?.includes("\r\n") ? text.replaceAll("\n", "\r\n") : text;
}

// Nothing can stop a save that was sent, so Cancel is disabled meanwhile.
function actions(draft, theirs) {
  const button = (label, act, kind, disabled = false) => {
    const onclick = ({ detail }) => {
      if (detail < 2) act(); // a double click on Save must not reach the button that replaces it
    };
    return h("button", { key: label, type: "button", class: kind, disabled, onclick }, label);
  };
  const isMainShown = draft.isSaving || !theirs?.exists;
  return h(
    "p",
    { class: "actions" },
    isMainShown && h("button", { key: "save", class: "main" }, draft.isSaving ? "Saving …" : "Save"),
    !isMainShown && button("Overwrite", () => save(draft), "danger"),
    theirs && draft.conflicts > 1 && button("Force overwrite", () => save(draft, true), "danger"),
    button(theirs ? "Discard my edit" : "Cancel", () => cancel(draft), null, draft.isSaving),
    isJson(draft.value) && button("Format JSON", () => format(draft), "aside"),
  );
}

// After a conflict, the button itself says that it discards the edit.
async function cancel(draft) {
  const text = "What you have typed is not saved, and will be lost.";
  const question = { title: "Discard your edit?", text, yes: "Discard", no: "Keep editing" };
  if (isTyped(draft) && !conflictOf(draft) && !(await confirmed(question))) return;
  if (draft.id === NEW) go({ ...model.place, key: null });
  model.focus = draft.id === NEW ? "#new" : "#edit";
  discard(draft);
}

function format(draft) {
  const value = withEndings(draft, formatted(draft.value) + (draft.value.endsWith("\n") ? "\n" : ""));
  if (new Blob([value]).size > EDITABLE_BYTES)
    return type(draft, { complaint: "Not formatted: the value would become too long to edit here again." });
  Object.assign(model, { focus: "#draft textarea", caret: 0 });
  type(draft, { value });
}

function conflict(draft, theirs) {
  const { id } = draft;
  const was = baseOf(draft);
  const note = (...text) => h("p", { class: "note", role: "alert" }, "Not saved: ", text);
  if (!theirs.exists) {
    const loss = theirs.expiry && !isChosen(draft.ttl) ? ` as a permanent key, without its ${theirs.expiry}` : "";
    return note("the key does not exist any more. ", theirs.is_holder ? HOLDER : `Save again to recreate it${loss}.`);
  }
  if (theirs.value_text === draft.value)
    return note("the key was written meanwhile. It has your value, but perhaps not the expiry that you have chosen.");
  const value = h("pre", { class: "theirs" }, bytes(theirs.value));
  if (!was.exists)
    return [note("a key with this name already exists, with the value below.", id === NEW && " Choose another name."), value];
  if (theirs.value_text === null) return [note("somebody else has stored the value below."), value];
  if (theirs.value_text === was.value_text) return note("somebody else has written this key, but its value is the same.");
  return [
    note("somebody else has changed these lines. To keep their change, copy it into your text before you overwrite."),
    showDifference(was, theirs),
  ];
}
