// Queues: how many of their items are in each state.

import { answerTo } from "./answers.js";
import { h } from "./draw.js";
import { count, duration, name, pending } from "./format.js";
import { mayRead, showLoginFirst } from "./login.js";
import { paged } from "./paging.js";
import { address, query } from "./place.js";
import { queueQuestion, showMarks, showOpenQueue } from "./queue.js";
import { showNone, showScope } from "./scope.js";
import { searchFor } from "./search.js";

const COLUMNS = ["Queue", "Waiting", "Ready", "Claimed", "Retrying", "Parked", "Oldest ready"];
const question = ({ prefix, text, after, trouble }) => `queues${query({ prefix, text, after, trouble })}`;

export function queuesQuestions(place) {
  return mayRead() ? [place.queue ? queueQuestion(place) : question(place)] : [];
}

export function showQueues(place) {
  if (place.queue && mayRead()) return showOpenQueue(place);
  const { data, error } = answerTo(question(place));
  const choice = (title, trouble) => {
    const isChosen = Boolean(trouble) === Boolean(place.trouble);
    return h("a", { href: address({ ...place, trouble, after: null }), "aria-current": isChosen && "true" }, title);
  };
  return [
    h("div", { class: "title" }, h("h1", {}, "Queues"), h("p", { class: "choice" }, choice("All"), choice("In trouble", 1))),
    h("p", { class: "quiet" }, "Open a queue to see its items and schedules."),
    showScope(place),
    mayRead() ? searchFor(place, "Search the names of queues") : showLoginFirst(),
    mayRead() && paged(place, "after", data?.next, data ? listed(place, data) : pending(error)),
  ];
}

// A narrow window scrolls the table by itself, so it has to take the focus.
function listed(place, { queues }) {
  if (queues.length === 0) return showNone(place.trouble ? "queue in trouble" : "queue", place);
  const heading = h("tr", {}, COLUMNS.map((title) => h("th", { scope: "col" }, title)));
  return h(
    "div",
    { class: "table queues", role: "region", "aria-label": "Queues", tabindex: "0" },
    h("table", {}, h("thead", {}, heading), h("tbody", {}, queues.map(showQueue))),
  );
}

// The trouble stands below the name, because a phone shows only the first columns.
function showQueue(queue) {
  const { id, waiting, ready, claimed, retrying, parked, oldest_ready_s } = queue;
  const cells = [...[waiting, ready, claimed, retrying, parked].map(count), oldest_ready_s === null ? "–" : duration(oldest_ready_s)];
  const link = h("a", { href: address({ view: "queues", queue: id }) }, name(queue.name));
  return h("tr", { key: id }, h("th", { scope: "row" }, link, showMarks(queue)), cells.map((cell) => h("td", {}, cell)));
}
