// Unsaved edits. A draft survives navigation until it is saved or discarded.

import { showChange } from "./answers.js";
import { confirmed } from "./dialog.js";
import { toId } from "./ids.js";
import { isJson, jsonError } from "./json.js";
import { changed, go, model } from "./model.js";
import { ask, send } from "./node.js";

export const NEW = "new";

// id: the key's, or NEW. name: the name of a new key. user: the author. was: the key when editing began. theirs: the
// key after another user's change made saving fail. conflicts: how often that happened.
const drafts = new Set();

export function draftOf(id) {
  return [...drafts].find((draft) => draft.id === id && draft.user === model.user) ?? null;
}

export function edit(key) {
  begin(key.id, "", key);
}

// start: how the name may begin.
export function add(start) {
  begin(NEW, start, { exists: false, name: start });
}

function begin(id, name, was) {
  const value = was.exists ? was.value_text : "";
  drafts.add({ id, name, user: model.user, was, value, theirs: null, conflicts: 0, isSaving: false, complaint: null });
  model.focus = "#draft :is(input, textarea)";
  changed();
}

export function type(draft, typed) {
  Object.assign(draft, typed);
  changed();
}

export function discard(draft) {
  drafts.delete(draft);
  changed();
}

// The drafts with unsaved changes. isMine: only those of the current user.
export function unsaved(isMine = true) {
  return [...drafts].filter((draft) => isTyped(draft) && (!isMine || draft.user === model.user));
}

function isTyped({ name, value, was }) {
  return value !== (was.exists ? was.value_text : "") || name !== (was.name ?? "");
}

// An unchanged form is not kept as a draft, so the next one starts from the current value.
export function dropUntyped(openId) {
  for (const draft of drafts) if (draft.id !== openId && !isTyped(draft)) drafts.delete(draft);
}

// Save the draft if the key is unchanged, or in any case if isForced.
export async function save(draft, isForced = false) {
  if (draft.isSaving) return;
  const { value } = draft;
  const id = draft.id === NEW ? toId(draft.name) : draft.id;
  // If the name was edited, the revision that was seen belongs to another key.
  const seen = [draft.theirs, draft.was].find((one) => one?.id === id);
  if (!(await acceptsJson(seen, value))) return;
  type(draft, { isSaving: true, complaint: null });
  try {
    const { revision } = await send("key", { id, value, modified: isForced ? null : seen?.exists ? seen.modified : 0 });
    await finish(draft, { id, value_text: value, exists: true, modified: revision });
  } catch (error) {
    if (error.status === 409) await compare(draft, id);
    else
      draft.complaint =
        error.status === 0 ? `${error.message}. Perhaps it was saved: saving again does no harm.` : error.message;
  }
  type(draft, { isSaving: false });
}

// Ask before valid JSON is replaced with something else. Return whether to save.
async function acceptsJson(old, value) {
  const error = old?.exists && isJson(old.value_text) && jsonError(value);
  if (!error) return true;
  const text = `The current value is valid JSON, but the new one is not: ${error}`;
  return confirmed({ title: "Save invalid JSON?", text, yes: "Save anyway", no: "Cancel" });
}

async function finish(draft, saved) {
  await showChange(saved.modified);
  const isOpen = model.place.key === draft.id;
  if (isOpen) model.focus = "#edit";
  if (draft.value === saved.value_text) discard(draft);
  else Object.assign(draft, { id: saved.id, name: "", was: saved, theirs: null }); // the user kept typing
  if (isOpen && model.place.key !== saved.id) go({ ...model.place, key: saved.id });
}

// Show the other user's value before it can be overwritten.
async function compare(draft, id) {
  try {
    const theirs = await ask(`key?id=${id}`);
    if (theirs.exists && theirs.value_text === draft.value)
      await finish(draft, theirs); // an earlier answer was lost
    else Object.assign(draft, { theirs, conflicts: draft.conflicts + 1 });
  } catch (error) {
    draft.complaint = `Not saved, since somebody else has changed it. What it holds now is not known: ${error.message}`;
  }
}

addEventListener("beforeunload", (event) => {
  if (unsaved(false).length) event.preventDefault();
});
