// Locks, elections and semaphores: who holds them, and since when.

import { answerTo } from "./answers.js";
import { h } from "./draw.js";
import { unlock } from "./edits.js";
import { bytes, elapsed, leaseEnd, many, name, pending, process } from "./format.js";
import { mayRead, showHowToAllow, showLoginFirst, showReadOnly, who } from "./login.js";
import { paged } from "./paging.js";
import { address, query } from "./place.js";
import { searchFor } from "./search.js";

const locksQuestion = ({ prefix, text, after }) => `locks${query({ prefix, text, after })}`;

export function locksQuestions(place) {
  return mayRead() ? [locksQuestion(place)] : [];
}

export function showLocks(place) {
  const { data, error } = answerTo(locksQuestion(place));
  return [
    h("h1", {}, "Locks"),
    h("p", { class: "quiet" }, "The holders of locks, elections and semaphores."),
    mayRead() ? searchFor(place, "Search the names of locks") : showLoginFirst(),
    mayRead() && paged(place, "after", data?.next, data ? listed(place, data) : pending(error)),
  ];
}

function listed({ text }, { locks, now_s }) {
  const none = text ? "No lock name contains this." : "Nobody holds a lock, or waits for one.";
  if (locks.length === 0) return h("p", { class: "quiet", role: "status" }, none);
  return [showWhyNotFree(locks), h("ul", { class: "holders" }, locks.map((lock) => showLock(lock, now_s)))];
}

function showWhyNotFree(locks) {
  if (locks.every(({ holders }) => holders.every((holder) => holder.may_change))) return null;
  if (!who().may_write) return showReadOnly("There is no Free button");
  return h("p", { class: "quiet" }, "A lock has no Free button if your roles may not write it. ", showHowToAllow());
}

function showLock(lock, nowS) {
  const { id, name: called, kind, holders, holding, waiting } = lock;
  return h(
    "li",
    { key: `${id} ${kind}` },
    h("p", { class: "what" }, h("b", {}, name(called)), h("span", { class: "quiet" }, kind)),
    holders.map((holder) => showHolder(lock, holder, nowS)),
    holding > holders.length && h("p", { class: "quiet" }, `${many(holding, "holder")} in all`),
    waiting > 0 && h("p", { class: "quiet" }, `${many(waiting, "client is", "clients are")} waiting`),
  );
}

function showHolder(lock, holder, nowS) {
  const { id, key, value, origin, since_s, left_ms, may_change } = holder;
  const owner = origin ? process(origin) : value.length ? bytes(value) : name(key);
  const isRepeated = origin && value.join("") === `${origin.host.join("")} process ${origin.pid}`;
  return h(
    "p",
    { key: id, class: "holder" },
    h("a", { href: address({ view: "keys", key: id }) }, owner),
    origin && value.length > 0 && !isRepeated && bytes(value),
    h("span", {}, since_s ? ["held for ", elapsed(since_s, nowS)] : "held since before this node started"),
    left_ms !== null && h("span", { class: "quiet" }, `its lease ${leaseEnd(left_ms)}`),
    may_change && h("button", { type: "button", class: "danger", onclick: () => unlock(lock, holder, owner) }, "Free"),
  );
}
