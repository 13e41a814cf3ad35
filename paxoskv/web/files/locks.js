// Locks, elections and semaphores: who holds them, who waits, and since when.

import { answerTo } from "./answers.js";
import { h } from "./draw.js";
import { unlock } from "./edits.js";
import { bytes, elapsed, leaseEnd, many, name, pending, process, prose } from "./format.js";
import { mayRead, showHowToAllow, showLoginFirst, showReadOnly, who } from "./login.js";
import { paged } from "./paging.js";
import { address, query } from "./place.js";
import { showNone, showScope } from "./scope.js";
import { searchFor } from "./search.js";

const MORE_WAITERS = "These are the first ones. `paxoskv lock --who NAME` lists more.";
const locksQuestion = ({ prefix, text, after }) => `locks${query({ prefix, text, after })}`;

export function locksQuestions(place) {
  return mayRead() ? [locksQuestion(place)] : [];
}

export function showLocks(place) {
  const { data, error } = answerTo(locksQuestion(place));
  return [
    h("h1", {}, "Locks"),
    h("p", { class: "quiet" }, "The holders of locks, elections and semaphores, and their waiters in order."),
    showScope(place),
    mayRead() ? searchFor(place, "Search the names of locks") : showLoginFirst(),
    mayRead() && paged(place, "after", data?.next, data ? listed(place, data) : pending(error)),
  ];
}

function listed(place, { locks, now_s }) {
  if (locks.length === 0) return showNone("held lock", place);
  return [showWhyNotFree(locks), h("ul", { class: "holders" }, locks.map((lock) => showLock(lock, now_s)))];
}

function showWhyNotFree(locks) {
  if (locks.every(({ holders }) => holders.every((holder) => holder.may_change))) return null;
  if (!who().may_write) return showReadOnly("There is no Free button");
  return h("p", { class: "quiet" }, "A lock has no Free button if your roles may not write it. ", showHowToAllow());
}

function showLock(lock, nowS) {
  const { id, name: called, kind, holders, holding, waiters, waiting } = lock;
  return h(
    "li",
    { key: `${id} ${kind}` },
    h("p", { class: "what" }, h("b", {}, name(called)), h("span", { class: "quiet" }, kind)),
    holders.map((holder) => showHolder(lock, holder, nowS)),
    holding > holders.length && h("p", { class: "quiet" }, `${many(holding, "holder")} in all`),
    waiting > 0 && h("p", { class: "quiet" }, `${many(waiting, "client is", "clients are")} waiting`),
    waiters.length > 0 && h("ol", { class: "waiters" }, waiters.map((waiter) => showWaiter(waiter, nowS))),
    waiting > waiters.length && h("p", { class: "quiet" }, h("span", {}, prose(MORE_WAITERS))),
  );
}

function showWaiter(waiter, nowS) {
  const since = waiter.came_s && h("span", { class: "quiet" }, "has waited for ", elapsed(waiter.came_s, nowS));
  return h("li", { key: waiter.id }, h("p", {}, showParty(waiter), since));
}

function ownerOf({ key, value, origin }) {
  return origin ? process(origin) : value.length ? bytes(value) : name(key);
}

function showParty(party) {
  const { id, value, origin } = party;
  const isRepeated = origin && value.join("") === `${origin.host.join("")} process ${origin.pid}`;
  return [
    h("a", { href: address({ view: "keys", key: id }) }, ownerOf(party)),
    origin && value.length > 0 && !isRepeated && bytes(value),
  ];
}

function showItem(lock, item) {
  const href = address({ view: "queues", queue: lock.id, state: "claimed" });
  return [h("a", { href }, `item ${item.number}`), item.key && [" of ", bytes(item.key)], item.value && [": ", bytes(item.value)]];
}

function showHolder(lock, holder, nowS) {
  const { id, since_s, left_ms, may_change } = holder;
  const owner = ownerOf(holder);
  return h(
    "p",
    { key: id, class: "holder" },
    holder.item && h("span", {}, showItem(lock, holder.item)),
    showParty(holder),
    h("span", {}, since_s ? ["held for ", elapsed(since_s, nowS)] : "held since before this node started"),
    left_ms !== null && h("span", { class: "quiet" }, `its lease ${leaseEnd(left_ms)}`),
    may_change && h("button", { type: "button", class: "danger", onclick: () => unlock(lock, holder, owner) }, "Free"),
  );
}
