// The keys of queues among all other keys: what they stand for, and the warning against changing them by hand.

import { h } from "./draw.js";
import { bytes, when } from "./format.js";
import { toText } from "./ids.js";
import { ask } from "./node.js";
import { address } from "./place.js";

const QUEUES_NAMED = 3;
const DIRECTORY = "/.queue/";
const BY_HAND = "A change by hand can lose work, stop it, or run it twice.";

// A schedule or a single time, with its next run.
export function showTimes({ cron, timezone, due_s }, nowS) {
  return [due_s > nowS ? "next run " : "due ", when(due_s, nowS), ", ", cron ? h("bdi", {}, `${cron} ${timezone ?? "UTC"}`) : "once"];
}

function meaning({ part, number, key, is_delay }) {
  const ofKey = (what) => [what, h("bdi", {}, key)];
  if (part === "keys") return ofKey("is the schedule of ");
  if (part === "waiting") return ofKey("wakes the workers for ");
  if (part === "last") return "keeps the numbers unique";
  if (part === "paused") return "holds all items back";
  if (!number) return "keeps order";
  if (part === "claims") return is_delay ? `delays the next attempt at item ${number}` : `is the claim of item ${number}`;
  return part === "items" || part === "parked" ? `is item ${number}` : `belongs to item ${number}`;
}

function sentence(role) {
  return ["This key ", meaning(role), " in the queue ", bytes(role.queue), ". "];
}

export function showRole(role, nowS) {
  const href = address({ view: "queues", queue: role.queue_id, text: role.key });
  return h(
    "p",
    { id: "role", key: "role", class: "note" },
    sentence(role),
    role.due_s !== undefined && ["Its times: ", showTimes(role, nowS), ". "],
    h("a", { href }, "Open the queue"),
  );
}

export function warnOfQueue(role) {
  return role && warning(sentence(role), BY_HAND, " The page of the queue has buttons that are safe.");
}

// A warning about the queues that deleting a folder would damage, or null if it has none.
export async function queuesIn(id) {
  if (toText(id).includes(DIRECTORY)) return warning("These keys belong to a queue. ", BY_HAND);
  try {
    const { queues, next } = await ask(`queues?prefix=${id}`);
    if (queues.length === 0) return null;
    const names = queues.slice(0, QUEUES_NAMED).map(({ name }, at) => [at > 0 && ", ", bytes(name)]);
    const more = (next || queues.length > QUEUES_NAMED) && " and more";
    return warning("This deletes queues with all their items and schedules: ", names, more, ".");
  } catch (error) {
    return warning(`This deletes any queue in it, and the page could not look for those. ${error.message}`);
  }
}

function warning(...text) {
  return h("strong", { class: "held" }, text);
}
