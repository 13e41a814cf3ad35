// Locks, elections and semaphores: who holds them, and since when.

import { answerTo } from "./answers.js";
import { h } from "./draw.js";
import { unlock } from "./edits.js";
import { ago, bytes, duration, many, name, pending, process } from "./format.js";
import { mayRead, showHowToAllow, showLoginFirst, showReadOnly, who } from "./login.js";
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
    h("p", { class: "quiet" }, "Who holds what, and since when: locks, elections and semaphores."),
    !mayRead() && showLoginFirst(),
    mayRead() && searchFor(place, "Search the names of locks"),
    mayRead() && !data && pending(error),
    data && [
      showWhyNotFree(data.locks),
      h(
        "ul",
        { class: "holders" },
        data.locks.map((lock) => showLock(lock, data.now_s)),
      ),
      data.locks.length === 0 &&
        h(
          "p",
          { class: "quiet", role: "status" },
          place.text ? "No lock name contains this." : "Nobody holds a lock, or waits for one.",
        ),
      data.next &&
        h(
          "p",
          { class: "actions" },
          h("a", { class: "button", href: address({ ...place, after: data.next }) }, "Continue"),
        ),
    ],
  ];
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
    waiting > 0 && h("p", { class: "quiet" }, `${many(waiting, "waits", "wait")} for it`),
  );
}

function showHolder(lock, holder, nowS) {
  const { id, key, value, origin, since_s, left_ms, may_change } = holder;
  const since = ago(since_s, nowS);
  const owner = origin ? process(origin) : value.length ? bytes(value) : name(key);
  const isRepeated = origin && value.join("") === `${origin.host.join("")} process ${origin.pid}`;
  return h(
    "p",
    { key: id, class: "holder" },
    h("a", { href: address({ view: "keys", key: id }) }, owner),
    origin && value.length > 0 && !isRepeated && bytes(value),
    h("span", {}, since ? ["since ", since] : "since before this node started"),
    left_ms !== null &&
      h("span", { class: "quiet" }, `its lease ends in ${duration(left_ms / 1000)} unless it is renewed`),
    may_change && h("button", { type: "button", class: "danger", onclick: () => unlock(lock, holder, owner) }, "Free"),
  );
}
