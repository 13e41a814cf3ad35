// The buttons of a queue. A change of many items takes many requests, and shows how far it has come.

import { showChange } from "./answers.js";
import { confirmed, inform } from "./dialog.js";
import { bytes, count, many, prose } from "./format.js";
import { changed, say } from "./model.js";
import { send } from "./node.js";

const DONE = { requeue: "requeued", discard: "discarded", empty: "deleted" };
const FOR_GOOD = "This cannot be undone.";

// For the id of each queue in which many items are being changed: how far that has come.
const progress = new Map();

export function progressOf({ id }) {
  return progress.get(id) ?? null;
}

export function setPaused(queue, isPaused) {
  const outcome = isPaused ? "Paused" : "Resumed";
  return change(queue, { action: isPaused ? "pause" : "resume" }, outcome, outcome);
}

export async function changeItem(queue, { number, key }, action) {
  const text = [`Item ${number} of `, bytes(queue.name), " will be deleted. ", key && "A schedule of its key goes on. ", FOR_GOOD];
  if (action === "discard" && !(await confirmed({ title: "Discard this item?", text, yes: "Discard", no: "Cancel" }))) return;
  const why = action === "discard" ? "is running, or has gone" : "is no longer parked";
  await change(queue, { action, number }, `Item ${number} was ${DONE[action]}`, `Nothing was changed: item ${number} ${why}`);
}

export async function cancel(queue, { key, text: name }) {
  const text = [bytes(key), " will make no further run. One that has begun ends as usual. ", FOR_GOOD];
  if (!(await confirmed({ title: "Remove this key?", text, yes: "Remove", no: "Cancel" }))) return;
  await change(queue, { action: "discard", key: name }, "The key was removed", "Nothing was changed: the key has no run ahead");
}

async function change({ id }, request, ifChanged, ifNot) {
  try {
    const answer = await send("queue", { id, ...request });
    await showChange(answer.revision);
    say(answer.changed ? ifChanged : ifNot);
  } catch (error) {
    say(error.message);
  }
}

// Requeue or discard all parked items, or empty the queue.
export async function changeAll(queue, action) {
  if (action !== "requeue" && !(await confirmed({ ...question(queue, action), no: "Cancel" }))) return;
  let done = 0;
  const told = () => `${count(done)} ${DONE[action]}`;
  try {
    let answer = { next: null };
    do {
      progress.set(queue.id, `${told()} so far. Keep this page open.`);
      changed();
      answer = await send("queue", { id: queue.id, action, after: answer.next });
      done += answer.changed;
    } while (answer.next);
    await showChange(answer.revision);
    say(told());
  } catch (error) {
    inform("The change is incomplete", [`At least ${told()}. Repeat it for the rest. It has stopped at: `, prose(error.message)]);
  }
  progress.delete(queue.id);
  changed();
}

function question({ name, waiting, ready, retrying, parked }, action) {
  if (action === "discard")
    return { title: "Discard all parked items?", text: [bytes(name), ` will lose ${many(parked, "item")}. ${FOR_GOOD}`], yes: "Discard" };
  const lost = `${many(ready + retrying + parked, "item")}, and all its schedules, of which ${count(waiting)} wait for their time`;
  return { title: "Empty this queue?", text: [bytes(name), ` will lose ${lost}. Running work ends as usual. ${FOR_GOOD}`], yes: "Empty" };
}
