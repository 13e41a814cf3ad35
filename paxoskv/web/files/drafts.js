// Unsaved edits. A draft survives navigation until it is saved or discarded.

import { showChange } from "./answers.js";
import { confirmed } from "./dialog.js";
import { h } from "./draw.js";
import { expiryOf, put } from "./expiry.js";
import { watchUser } from "./focus.js";
import { NEW, toId, toText } from "./ids.js";
import { isJson, jsonError } from "./json.js";
import { changed, go, model, say } from "./model.js";
import { ask } from "./node.js";
import { warnOfQueue } from "./queue_keys.js";
import { isChosen, ttlMs, UNCHANGED } from "./ttl.js";

const EXCERPT = 60; // characters on each side of an error

// id: the key's, or NEW. name: the name of a new key. user: the author. was: the key when editing began, or as it was
// last saved. theirs: the key after another user's change made saving fail. conflicts: how often that happened.
// ttl: the choice of `ttl.js`.
const drafts = new Set();

export function draftOf(id) {
  return [...drafts].find((draft) => draft.id === id && draft.user === model.user) ?? null;
}

export function edit(key) {
  begin(key.id, "", key);
  model.focus = "#draft textarea";
}

// start: how the name may begin.
export function add(start) {
  begin(NEW, start, { exists: false, name: start });
}

function begin(id, name, was) {
  const value = was.exists ? was.value_text : "";
  const saving = { theirs: null, conflicts: 0, isSaving: false, complaint: null };
  drafts.add({ id, name, user: model.user, was, value, ttl: UNCHANGED, ...saving });
  changed();
}

// Name the author of the drafts that were begun before the page knew its user.
export function adoptDrafts(user) {
  for (const draft of drafts) draft.user = user;
}

export function isSavingAny() {
  return [...drafts].some((draft) => draft.isSaving);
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

export function isTyped({ name, value, ttl, was }) {
  return value !== (was.exists ? was.value_text : "") || name !== (was.name ?? "") || isChosen(ttl);
}

// An unchanged form is not kept as a draft, so the next one starts from the current value.
export function dropUntyped(openId) {
  for (const draft of drafts) if (draft.id !== openId && !draft.isSaving && !isTyped(draft)) drafts.delete(draft);
}

function keyOf({ id, name }) {
  return id === NEW ? toId(name) : id;
}

// The version that the draft replaces. The form of a new key may have saved another key before.
export function baseOf(draft) {
  return draft.was.id === keyOf(draft) ? draft.was : { exists: false };
}

// The version that made saving fail, unless the user has chosen another name since.
export function conflictOf(draft) {
  return draft.theirs?.id === keyOf(draft) ? draft.theirs : null;
}

// Save the draft if the key is unchanged, or in any case if isForced.
export async function save(draft, isForced = false) {
  if (draft.isSaving) return;
  const { value, ttl } = draft;
  const id = keyOf(draft);
  const seen = conflictOf(draft) ?? baseOf(draft);
  const ttl_ms = ttlMs(ttl, seen);
  if (Number.isNaN(ttl_ms)) {
    model.focus = "#draft [name=amount]";
    return type(draft, { complaint: "Not saved: the TTL must be a number above 0, such as 30 or 1.5." });
  }
  if (!(await acceptsQueueKey(seen.role))) return;
  if (!(await acceptsJson(seen.exists ? seen : baseOf(draft), value))) return;
  const isWaiting = watchUser();
  type(draft, { isSaving: true, complaint: null });
  try {
    const { stored, isSaved } = await write({ id, value, ttl_ms }, seen, isForced);
    if (isSaved) await finish(draft, stored, ttl);
    else noteConflict(draft, stored);
    if (isWaiting()) model.focus = isSaved ? "#edit" : "#conflict";
  } catch (error) {
    const doubt = error.status === 0 ? ". Perhaps it was saved: saving again does no harm." : "";
    draft.complaint = (keyOf(draft) === id ? "" : `${toText(id)}: `) + error.message + doubt;
  }
  type(draft, { isSaving: false });
}

// Return what the key holds afterwards: the value, or another user's change that has prevented the write.
async function write(request, seen, isForced) {
  const { id, value, ttl_ms } = request;
  try {
    const { revision } = await put({ ...request, modified: isForced ? null : seen.exists ? seen.modified : 0 }, seen);
    const expiry = ttl_ms === null ? expiryOf(seen) : { expiry: ttl_ms ? "TTL" : null };
    return { stored: { id, value_text: value, exists: true, modified: revision, ...expiry }, isSaved: true };
  } catch (error) {
    if (error.status !== 409) throw error;
  }
  const theirs = await ask(`key?id=${id}`).catch((error) => {
    throw new Error(`Not saved: the key has changed, and its new value could not be read. ${error.message}`);
  });
  // An earlier save whose answer was lost may have written the value. Whether it has set a TTL cannot be told.
  const isSaved = theirs.exists && theirs.value_text === value && (ttl_ms === null || (!ttl_ms && !theirs.expiry));
  const expiry = isSaved ? expiryOf(theirs) : expiryOf(theirs, seen); // an expired key no longer says that it had a TTL
  return { stored: { ...theirs, ...expiry }, isSaved };
}

// Ask before a key of a queue is changed by hand. Return whether to save.
async function acceptsQueueKey(role) {
  return !role || confirmed({ title: "Change a key of a queue?", text: warnOfQueue(role), yes: "Save anyway", no: "Cancel" });
}

// Ask before valid JSON is replaced with something else. Return whether to save.
async function acceptsJson(old, value) {
  const typed = value.replaceAll("\r\n", "\n"); // as the field counts it
  const error = old.exists && isJson(old.value_text) && jsonError(typed);
  if (!error) return true;
  const text = ["The old value is valid JSON, but yours is not. ", showError(typed, error)];
  if (await confirmed({ title: "Save invalid JSON?", text, yes: "Save anyway", no: "Cancel" })) return true;
  Object.assign(model, { focus: "#draft textarea", caret: error.at });
  return false;
}

function showError(text, { at, expected }) {
  const lines = text.slice(0, at).split("\n");
  const before = [...lines.slice(-2).join("\n")].slice(-EXCERPT); // a missing comma belongs to the line before
  const [wrong = " ", ...after] = text.slice(at).split("\n", 1)[0];
  return [
    `Expected ${expected} at line ${lines.length}, column ${[...lines.at(-1)].length + 1}:`,
    h("code", { class: "excerpt" }, before.join(""), h("mark", {}, wrong), after.slice(0, EXCERPT).join("")),
  ];
}

// Close the form. If the user has kept typing, it stays as it is instead.
async function finish(draft, saved, ttl) {
  await showChange(saved.modified);
  if (keyOf(draft) === saved.id && draft.value === saved.value_text && draft.ttl === ttl) {
    discard(draft);
    if (draft.id === NEW && model.place.key === NEW) go({ ...model.place, key: saved.id });
    return;
  }
  const name = draft.id === NEW ? toText(saved.id) : "";
  Object.assign(draft, { was: { ...saved, name }, theirs: null });
  say(`${name || "The key"} was saved, but not what you have typed since`);
}

// Show the other user's value before it can be overwritten.
function noteConflict(draft, theirs) {
  if (keyOf(draft) !== theirs.id) throw new Error("Not saved, because somebody else has written that key.");
  Object.assign(draft, { theirs, conflicts: conflictOf(draft) ? draft.conflicts + 1 : 1 });
}

addEventListener("beforeunload", (event) => {
  if (unsaved(false).length) event.preventDefault();
});
