// The URL alone decides what is shown, so the back button and shared links work.
//
//   view      overview, keys, locks, jobs, queues, leases or clients
//   prefix    how the keys begin
//   text      what their names contain
//   after     where this page of a long list begins
//   order     "latest": by their last change; "size": the largest first
//   key       the one that is open; NEW for one to be made, which the address calls `new=1`
//   before    where this page of its history begins
//   queue     the queue that is open; `state` chooses its items, and `from` is where this page of its schedules begins
//   trouble   1: only the queues that are in trouble
//   version   a revision: what changed then is shown; against "now", compared with what the key holds now
//
// A place has `prefix`, `key` and `queue` as ids. The address has them as text, so that people can read and type them.
// Only what is no text is an id there, as in `key-id`.

import { checkedId, NEW, toId, toText } from "./ids.js";

const PARTS = ["text", "after", "order", "before", "version", "against", "state", "from", "trouble"];
const VIEWS = ["overview", "keys", "locks", "jobs", "queues", "leases", "clients"];

export function placeIn(hash) {
  const [view, query = ""] = hash.replace(/^#/, "").split(/\?(.*)/s);
  const said = new URLSearchParams(query.replaceAll("+", "%2B")); // a typed plus is part of the name, and no space
  const parts = PARTS.filter((part) => said.get(part)).map((part) => [part, said.get(part)]);
  const id = (part) => checkedId(said.get(`${part}-id`) ?? "") || toId(said.get(part) ?? "");
  const key = said.has("new") ? NEW : id("key") || undefined;
  const named = { prefix: id("prefix"), key, queue: id("queue") || undefined };
  return { view: VIEWS.includes(view) ? view : "overview", ...named, ...Object.fromEntries(parts) };
}

export function address({ view, prefix, key, queue, ...rest }) {
  const named = (part, id) => id && (toText(id) === null ? { [`${part}-id`]: id } : { [part]: toText(id) });
  const said = query({
    ...named("prefix", prefix),
    ...(key === NEW ? { new: 1 } : named("key", key)),
    ...named("queue", queue),
    ...Object.fromEntries(PARTS.map((part) => [part, rest[part]])),
  });
  return `#${view}${said.replaceAll("+", "%20").replaceAll("%2F", "/")}`;
}

// "?a=1&b=2" of what is neither empty nor missing.
export function query(parts) {
  const said = new URLSearchParams(Object.entries(parts).filter(([, value]) => value)).toString();
  return said && `?${said}`;
}
