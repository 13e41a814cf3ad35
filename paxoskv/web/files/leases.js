// Leases: how long they still live, and the keys that vanish with them.

import { answerTo } from "./answers.js";
import { h } from "./draw.js";
import { ago, leaseEnd, many, name, pending, process } from "./format.js";
import { mayRead, showLoginFirst } from "./login.js";
import { paged } from "./paging.js";
import { address, query } from "./place.js";

const leasesQuestion = ({ after }) => `leases${query({ after })}`;

export function leasesQuestions(place) {
  return mayRead() ? [leasesQuestion(place)] : [];
}

export function showLeases(place) {
  const { data, error } = answerTo(leasesQuestion(place));
  return [
    h("h1", {}, "Leases"),
    h("p", { class: "quiet" }, "Keys that are attached to a lease are deleted when it ends."),
    mayRead() ? paged(place, "after", data?.next, data ? listed(data) : pending(error)) : showLoginFirst(),
  ];
}

function listed({ leases, total, now_s }) {
  return [
    h("ul", { class: "holders" }, leases.map((lease) => showLease(lease, now_s))),
    h("p", { class: "quiet", role: "status" }, total ? `${many(total, "lease")} in all` : "There are no leases."),
  ];
}

function showLease({ lease, ttl_ms, left_ms, keys, first, user, origin }, nowS) {
  const link = ({ id, key }) => h("a", { key: id, href: address({ view: "keys", key: id }) }, name(key));
  return h(
    "li",
    { key: lease },
    h(
      "p",
      { class: "what" },
      h("b", {}, `Lease ${lease}`),
      user && h("span", { class: "quiet" }, "owned by ", h("bdi", {}, user)),
      origin && h("span", { class: "quiet" }, process(origin), ", granted ", ago(origin.since_s, nowS)),
    ),
    h("p", {}, `It ${leaseEnd(left_ms, ttl_ms)}.`),
    h(
      "p",
      { class: "attached" },
      first.map(link),
      h("span", { class: "quiet" }, first.length < keys ? `${many(keys, "key")} in all` : keys === 0 && "No keys"),
    ),
  );
}
