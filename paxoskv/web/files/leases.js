// Leases: how long they still live, and the keys that vanish with them.

import { answerTo } from "./answers.js";
import { h } from "./draw.js";
import { ago, duration, many, name, pending, process } from "./format.js";
import { mayRead, showLoginFirst } from "./login.js";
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
    !mayRead() && showLoginFirst(),
    mayRead() && !data && pending(error),
    data && [
      h("ul", { class: "holders" }, data.leases.map((lease) => showLease(lease, data.now_s))),
      h(
        "p",
        { class: "quiet", role: "status" },
        data.leases.length ? `${many(data.total, "lease")} in all` : "There are no leases.",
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

function showLease({ lease, ttl_ms, left_ms, keys, first, user, origin }, nowS) {
  const link = ({ id, key }) => h("a", { key: id, href: address({ view: "keys", key: id }) }, name(key));
  return h(
    "li",
    { key: lease },
    h(
      "p",
      { class: "what" },
      h("b", {}, `Lease ${lease}`),
      user && h("span", { class: "quiet" }, "of ", h("bdi", {}, user)),
      origin && h("span", { class: "quiet" }, process(origin), ", since ", ago(origin.since_s, nowS)),
    ),
    h("p", {}, `Ends in ${duration(left_ms / 1000)} unless it is renewed for ${duration(ttl_ms / 1000)}`),
    h(
      "p",
      { class: "attached" },
      first.map(link),
      h("span", { class: "quiet" }, first.length < keys ? `${many(keys, "key")} in all` : keys === 0 && "No keys"),
    ),
  );
}
