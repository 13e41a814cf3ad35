// The form for a key: what is typed goes into its draft at once.

import { h } from "./draw.js";
import { discard, NEW, save, type } from "./drafts.js";
import { bytes, prose } from "./format.js";
import { go, model } from "./model.js";

const PLAIN = { autocomplete: "off", autocapitalize: "off", spellcheck: "false" };

// entry: what the key holds now, where it is known.
export function showForm(draft, entry = null) {
  const { id, name, value, isSaving, complaint, theirs, conflicts } = draft;
  const submit = (event) => {
    event.preventDefault();
    save(draft);
  };
  const cancel = () => {
    if (id === NEW) go({ ...model.place, key: null });
    model.focus = id === NEW ? "#new" : "#edit";
    discard(draft);
  };
  // The draft has the line endings of the stored value. The field has only "\n".
  const ending = draft.was.value_text?.includes("\r\n") ? "\r\n" : "\n";
  const oninput = ({ target }) => type(draft, { value: target.value.replaceAll("\n", ending) });
  const hasMoved =
    !theirs && entry && (entry.exists ? entry.modified : 0) !== (draft.was.exists ? draft.was.modified : 0);
  return h(
    "form",
    { id: "draft", class: "edit", onsubmit: submit },
    id === NEW &&
      h(
        "label",
        {},
        "Key",
        h("input", {
          ...PLAIN,
          required: true,
          value: name,
          oninput: ({ target }) => type(draft, { name: target.value }),
        }),
      ),
    theirs && conflict(theirs),
    h(
      "label",
      {},
      "Value",
      h("textarea", { ...PLAIN, rows: "8", value: value.replaceAll("\r\n", "\n"), oninput }),
    ),
    hasMoved &&
      h(
        "p",
        { class: "quiet", role: "status" },
        "This key has changed since you began to edit. Save shows the new value before it overwrites it.",
      ),
    h("p", { class: "complaint", role: "alert" }, prose(complaint)),
    h(
      "p",
      { class: "actions" },
      h("button", { class: "main" }, isSaving ? "Saving …" : theirs?.exists ? "Overwrite" : "Save"),
      conflicts > 1 &&
        h("button", { type: "button", class: "danger", onclick: () => save(draft, true) }, "Force overwrite"),
      h("button", { type: "button", onclick: cancel }, "Cancel"),
    ),
  );
}

function conflict(theirs) {
  return [
    h(
      "p",
      { class: "note", role: "alert" },
      theirs.exists
        ? "Not saved: somebody else has changed the value to this. "
        : "Not saved: the key does not exist any more. Save again to recreate it.",
    ),
    theirs.exists && h("pre", { class: "theirs" }, bytes(theirs.value)),
  ];
}
