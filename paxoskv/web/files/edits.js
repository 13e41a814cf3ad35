// Changes that need no typing: deleting a key or a folder, freeing a lock, and restoring an old version.

import { showChange } from "./answers.js";
import { confirmed, insist } from "./dialog.js";
import { h } from "./draw.js";
import { expiryOf, put } from "./expiry.js";
import { watchUser } from "./focus.js";
import { bytes, many } from "./format.js";
import { toText } from "./ids.js";
import { model, say } from "./model.js";
import { ask, send } from "./node.js";
import { queuesIn, warnOfQueue } from "./queue_keys.js";

const LOCKS_NAMED = 3;

// A text field turns every line ending into "\n". That can be undone only if all of them were the same.
export function isEditable({ exists, value_text: text }) {
  return !exists || (text !== null && (!text.includes("\r") || !/[\r\n]/.test(text.replaceAll("\r\n", ""))));
}

export async function remove(entry) {
  const undo = entry.is_holder
    ? "A client may still rely on it, and you cannot restore it."
    : `You can restore it from its history for a while${entry.expiry ? `, but without its ${entry.expiry}` : ""}.`;
  const text = [bytes(entry.key), " will be deleted. ", undo, warnOfQueue(entry.role)];
  if (!(await confirmed({ title: "Delete this key?", text, yes: "Delete", no: "Cancel" }))) return;
  if (await changeKey(entry, { value: null })) say("Deleted");
}

// Delete all keys with a prefix. total, revision: of the list that the user sees.
export async function removeFolder(id, { total, revision }) {
  const isWaiting = watchUser();
  const what = [h("bdi", {}, toText(id)), ` will be deleted, with all its subfolders: ${many(total, "key")}.`];
  const text = [what, await Promise.all([locksIn(id), queuesIn(id)])];
  if (!isWaiting() || model.dialog) return;
  if (!(await confirmed({ title: "Delete this folder?", text, yes: "Delete", no: "Cancel" }))) return;
  if (await change("folder", { id, modified: revision })) say("The folder was deleted");
}

// A warning about the locks that deleting a folder would end, or null if it has none.
async function locksIn(id) {
  const warning = (...text) => h("strong", { class: "held" }, text);
  try {
    const { locks, next } = await ask(`locks?prefix=${id}`);
    if (locks.length === 0) return null;
    const held = locks.slice(0, LOCKS_NAMED).map(({ kind, name }, at) => [at > 0 && ", ", `the ${kind} `, bytes(name)]);
    const more = (next || locks.length > LOCKS_NAMED) && " and more";
    return warning("This ends what clients hold now: ", held, more, ". They may still be working.");
  } catch (error) {
    return warning(`This ends any lock in it, and the page could not look for those. ${error.message}`);
  }
}

// Take a lock away from one holder by deleting its key. A successor has another key or revision, and is never hit.
export async function unlock(lock, { id, modified, item }, who) {
  const title = item ? `Free item ${item.number}?` : `Free this ${lock.kind}?`;
  const text = item
    ? [who, ` may still be working on item ${item.number} of `, bytes(lock.name), ". Another worker can start it again at once."]
    : [who, " may still be working under ", bytes(lock.name), ". The next waiter starts at once."];
  if (!(await confirmed({ title, text, yes: "Free", no: "Cancel" }))) return;
  try {
    await showChange((await send("key", { id, modified, value: null })).revision);
    say("Freed");
  } catch (error) {
    say(error.status === 409 ? "Nothing was freed: the holder has changed meanwhile" : error.message);
  }
}

export async function restore(entry, version) {
  const text = ["The old version will replace the value that ", bytes(entry.key), " has now.", warnOfQueue(entry.role)];
  const question = { title: "Restore this version?", text, yes: "Restore", no: "Cancel" };
  if (entry.exists && !(await confirmed(question))) return;
  const write = (request) => put(request, expiryOf(version, entry));
  if (await changeKey(entry, { restore: version.revision }, write)) say("The old version was restored");
}

async function changeKey(entry, what, write) {
  const isWaiting = watchUser();
  const isDone = await change("key", { id: entry.id, modified: entry.exists ? entry.modified : 0, ...what }, write);
  if (isDone && isWaiting()) model.focus = "#entry";
  return isDone;
}

// Change a key or a folder if it is unchanged, or if the user confirms anyway. Return whether it was changed.
async function change(kind, request, write = (sent) => send(kind, sent)) {
  const isWaiting = watchUser();
  try {
    const { revision } = await write(request).catch((error) => again(error, kind, request, write, isWaiting));
    await showChange(revision);
    return true;
  } catch (error) {
    say(error.message);
    return false;
  }
}

async function again(error, kind, request, write, isWaiting) {
  if (error.status !== 409) throw error;
  const locks = kind === "folder" && (await locksIn(request.id));
  const question = {
    title: `This ${kind} has changed`,
    text: ["It is no longer as you saw it. If you continue, that change will be lost.", locks],
    yes: "Continue",
  };
  await insist(question, `the ${kind} is no longer as you saw it`, isWaiting);
  return write({ ...request, modified: null });
}
