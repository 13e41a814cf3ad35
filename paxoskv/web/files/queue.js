// One queue: its items and schedules, with their values, errors and next runs.

import { answerTo } from "./answers.js";
import { h } from "./draw.js";
import { bytes, count, many, name, pending, prose, when } from "./format.js";
import { toText } from "./ids.js";
import { showHowToAllow, showReadOnly, who } from "./login.js";
import { paged } from "./paging.js";
import { address, query } from "./place.js";
import { cancel, changeAll, changeItem, progressOf, setPaused } from "./queue_changes.js";
import { showTimes } from "./queue_keys.js";
import { searchFor } from "./search.js";

const STATES = ["ready", "claimed", "retrying", "parked"];
const COLORS = { retrying: "warning", parked: "error" };
const PAUSED = "This queue is paused: running work ends and puts go on, but no consumer takes anything.";
const UNFINISHED = "This page changes queues after `paxoskv upgrade finish`. Until then use `paxoskv queues`.";

export const queueQuestion = ({ queue, state, text, after, from }) => `queue${query({ id: queue, state, text, after, from })}`;

// Whether a queue is paused, and how many of its items are in each kind of trouble.
export function showMarks({ is_paused, troubles }) {
  const marks = Object.entries(troubles).map(([trouble, items]) => h("strong", {}, `${count(items)} ${trouble}`));
  return (is_paused || marks.length > 0) && h("span", { class: "marks" }, is_paused && h("span", {}, "paused"), marks);
}

export function showOpenQueue(place) {
  const { data, error } = answerTo(queueQuestion(place));
  return h(
    "div",
    { class: "queue", key: place.queue },
    h("h1", {}, data ? name(data.name) : (toText(place.queue) ?? "A queue")),
    h("p", {}, h("a", { href: address({ view: "queues" }) }, "All queues")),
    h("div", {}, data && summary(data)),
    searchFor(place, "Find the keys that begin with …"),
    data ? [items(place, data), schedules(place, data)] : pending(error),
  );
}

function summary(queue) {
  const { is_paused, parked, may_change } = queue;
  const progress = progressOf(queue);
  const button = (label, onclick, kind) => h("button", { key: label, type: "button", class: kind, disabled: Boolean(progress), onclick }, label);
  return [
    h("p", {}, showMarks(queue)),
    is_paused && h("p", { class: "note" }, PAUSED),
    !may_change && whyReadOnly(queue),
    may_change &&
      h(
        "p",
        { id: "queue-actions", class: "actions" },
        button(is_paused ? "Resume" : "Pause", () => setPaused(queue, !is_paused)),
        parked > 0 && button("Requeue all parked", () => changeAll(queue, "requeue")),
        parked > 0 && button("Discard all parked", () => changeAll(queue, "discard"), "danger"),
        button("Empty", () => changeAll(queue, "empty"), "danger"),
      ),
    h("p", { id: "progress", key: "progress", role: "status" }, progress),
  ];
}

function whyReadOnly({ awaits_upgrade }) {
  if (awaits_upgrade) return h("p", { class: "quiet" }, prose(UNFINISHED));
  if (!who().may_write) return showReadOnly("You cannot change this queue");
  return h("p", { class: "quiet" }, "This queue is read-only, because your roles may not write it. ", showHowToAllow());
}

function items(place, queue) {
  const choice = (title, state) =>
    h("a", { href: address({ ...place, state, after: null }), "aria-current": state === place.state && "true" }, title);
  const rows = queue.items.map((item) => showItem(queue, item));
  const hint = place.state === "ready" && queue.ready > 0 && " A key whose time has come is listed with the schedules.";
  return [
    h("h2", {}, "Items"),
    h("p", { class: "choice" }, choice("All"), STATES.map((state) => choice(`${count(queue[state])} ${state}`, state))),
    paged(place, "after", queue.next, listed("items", rows, [none("item", queue.next), hint])),
  ];
}

function schedules(place, queue) {
  const rows = queue.schedules.map((schedule) => showSchedule(queue, schedule));
  return [h("h2", {}, "Schedules"), paged(place, "from", queue.next_from, listed("schedules", rows, none("key", queue.next_from)))];
}

function none(kind, next) {
  return `No ${kind} was found${next ? " so far" : ""}.`;
}

function listed(id, rows, ifEmpty) {
  return rows.length ? h("ul", { id, key: id, class: "holders" }, rows) : h("p", { class: "quiet", role: "status" }, ifEmpty);
}

function showItem(queue, item) {
  const { number, id, state, attempts, key, due_s, next_s, earlier } = item;
  const button = (label, kind) =>
    h("button", { type: "button", class: kind, onclick: () => changeItem(queue, item, label.toLowerCase()) }, label);
  const facts = [
    attempts > 0 && many(attempts, "attempt"),
    next_s !== null && ["next attempt ", when(next_s, queue.now_s)],
    key && ["key ", bytes(key), ", due ", when(due_s, queue.now_s)],
    earlier > 0 && `in place of ${many(earlier, "earlier one")}`,
  ];
  return h(
    "li",
    { key: number },
    h(
      "div",
      { class: "what" },
      h("b", {}, h("a", { href: address({ view: "keys", key: id }) }, `Item ${number}`)),
      h("span", { class: `state ${COLORS[state] ?? ""}` }, state),
      queue.may_change &&
        state !== "claimed" &&
        h("span", { class: "actions" }, state === "parked" && button("Requeue"), button("Discard", "danger")),
    ),
    h("p", { class: "quiet" }, facts.map((fact) => fact && h("span", {}, fact))),
    valueAndError(item),
  );
}

function showSchedule(queue, schedule) {
  const remove = h("button", { type: "button", class: "danger", onclick: () => cancel(queue, schedule) }, "Remove");
  return h(
    "li",
    { key: schedule.text },
    h("div", { class: "what" }, h("b", {}, name(schedule.key)), queue.may_change && h("span", { class: "actions" }, remove)),
    h("p", { class: "quiet" }, h("span", {}, showTimes(schedule, queue.now_s))),
    valueAndError(schedule),
  );
}

function valueAndError({ value, is_cut, error }) {
  return [
    h("p", {}, h("bdi", { class: "stored" }, bytes(value), is_cut && h("span", { class: "quiet" }, " …"))),
    error && h("p", {}, h("bdi", { class: "reason" }, error)),
  ];
}
