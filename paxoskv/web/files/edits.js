// Changes that need no typing: deleting a key or a folder, and restoring an old version.

import { showChange } from "./answers.js";
import { confirmed } from "./dialog.js";
import { h } from "./draw.js";
import { bytes, many } from "./format.js";
import { toText } from "./ids.js";
import { model, say } from "./model.js";
import { send } from "./node.js";

// A text field turns every line ending into "\n". That can be undone only if all of them were the same.
export function isEditable({ exists, value_text: text }) {
  return !exists || (text !== null && (!text.includes("\r") || !/[\r\n]/.test(text.replaceAll("\r\n", ""))));
}

export async function remove(entry) {
  const text = [bytes(entry.key), " will be deleted. You can restore it from its history for a while."];
  if (!(await confirmed({ title: "Delete this key?", text, yes: "Delete", no: "Cancel" }))) return;
  if (await changeKey(entry, { value: null })) say("Deleted");
}

// Delete all keys with a prefix. total, revision: of the list that the user sees.
export async function removeFolder(id, { total, revision }) {
  const text = [h("bdi", {}, toText(id)), ` will be deleted, with all its subfolders: ${many(total, "key")}.`];
  if (!(await confirmed({ title: "Delete this folder?", text, yes: "Delete", no: "Cancel" }))) return;
  if (await change("folder", { id, modified: revision })) say("The folder was deleted");
}

export async function restore(entry, revision) {
  if (await changeKey(entry, { restore: revision })) say("The old version was restored");
}

async function changeKey(entry, what) {
  const isDone = await change("key", { id: entry.id, modified: entry.exists ? entry.modified : 0, ...what });
  if (isDone) model.focus = "#entry";
  return isDone;
}

// Change a key or a folder if it is unchanged, or if the user confirms anyway. Return whether it was changed.
async function change(kind, request) {
  try {
    const { revision } = await send(kind, request).catch((error) => again(error, kind, request));
    await showChange(revision);
    return true;
  } catch (error) {
    say(error.message);
    return false;
  }
}

async function again(error, kind, request) {
  const question = {
    title: `This ${kind} has changed`,
    text: "Somebody else has written to it in the meantime.",
    yes: "Continue",
    no: "Cancel",
  };
  if (error.status !== 409) throw error;
  if (!(await confirmed(question))) throw new Error("Nothing was changed");
  return send(kind, { ...request, modified: null });
}
