// Queues: how many of their items are in each state.

import { answerTo } from "./answers.js";
import { h } from "./draw.js";
import { count, duration, name, pending, prose } from "./format.js";
import { mayRead, showLoginFirst } from "./login.js";
import { paged } from "./paging.js";
import { query } from "./place.js";
import { showNone, showScope } from "./scope.js";
import { searchFor } from "./search.js";

const COLUMNS = ["Queue", "Waiting", "Ready", "Claimed", "Retrying", "Parked", "Oldest ready"];
const question = ({ prefix, text, after }) => `queues${query({ prefix, text, after })}`;

export const queuesQuestions = (place) => (mayRead() ? [question(place)] : []);

export function showQueues(place) {
  const { data, error } = answerTo(question(place));
  return [
    h("h1", {}, "Queues"),
    h("p", { class: "quiet" }, prose("The items of each queue. `paxoskv queues` lists and changes them.")),
    showScope(place),
    mayRead() ? searchFor(place, "Search the names of queues") : showLoginFirst(),
    mayRead() && paged(place, "after", data?.next, data ? listed(place, data) : pending(error)),
  ];
}

// A narrow window scrolls the table by itself, so it has to take the focus.
function listed(place, { queues }) {
  if (queues.length === 0) return showNone("queue", place);
  const heading = h("tr", {}, COLUMNS.map((title) => h("th", { scope: "col" }, title)));
  return h(
    "div",
    { class: "table queues", role: "region", "aria-label": "Queues", tabindex: "0" },
    h("table", {}, h("thead", {}, heading), h("tbody", {}, queues.map(showQueue))),
  );
}

function showQueue(queue) {
  const { id, waiting, ready, claimed, retrying, parked, oldest_ready_s, is_overdue } = queue;
  const cells = [
    count(waiting),
    is_overdue ? h("strong", {}, `${count(ready)} (overdue)`) : count(ready),
    ...[claimed, retrying].map(count),
    parked ? h("strong", {}, count(parked)) : "0",
    oldest_ready_s === null ? "–" : duration(oldest_ready_s),
  ];
  return h("tr", { key: id }, h("th", { scope: "row" }, name(queue.name)), cells.map((cell) => h("td", {}, cell)));
}
