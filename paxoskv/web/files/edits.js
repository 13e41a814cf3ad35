// Changes to a key that need no typing: deleting it, and bringing an old version back.

import { showChange } from "./answers.js";
import { confirmed } from "./dialog.js";
import { bytes } from "./format.js";
import { model, say } from "./model.js";
import { send } from "./node.js";

// Text fields preserve any text, except that they handle "\r" inconsistently.
export function isEditable({ exists, value_text }) {
  return !exists || (value_text !== null && !value_text.includes("\r"));
}

export async function remove(entry) {
  const text = [bytes(entry.key), " will be deleted. Its history stays for a while, and can bring it back."];
  if (!(await confirmed({ title: "Delete it?", text, yes: "Delete", no: "Keep it" }))) return;
  if (await change(entry, { value: null })) say("Deleted");
}

export async function restore(entry, revision) {
  if (await change(entry, { restore: revision })) say("The old version was restored");
}

// Change a key if it is unchanged, or if the user confirms anyway. Return whether it was changed.
async function change(entry, what) {
  const request = { id: entry.id, modified: entry.exists ? entry.modified : 0, ...what };
  try {
    const { revision } = await send("key", request).catch((error) => again(error, request));
    await showChange(revision);
    model.focus = "#entry";
    return true;
  } catch (error) {
    say(error.message);
    return false;
  }
}

async function again(error, request) {
  const question = {
    title: "It has just changed",
    text: "Somebody else has written to this key meanwhile.",
    yes: "Do it anyway",
    no: "Look at it first",
  };
  if (error.status !== 409) throw error;
  if (!(await confirmed(question))) throw new Error("Nothing was changed");
  return send("key", { ...request, modified: null });
}
