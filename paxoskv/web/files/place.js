// The URL alone decides what is shown, so the back button and shared links work.
//
//   view      overview, keys, locks, jobs, queues or leases
//   prefix    how the keys begin, as an id; in the address it is text where it can be
//   text      what their names contain
//   after     where this page of a long list begins
//   order     "latest": by their last change; "size": the largest first
//   key       the one that is open; "new" for one to be made
//   before    where this page of its history begins
//   version   a revision: what changed then is shown; against "now", compared with what the key holds now

import { toId, toText } from "./ids.js";

const PARTS = ["text", "after", "order", "key", "before", "version", "against"];
const VIEWS = ["overview", "keys", "locks", "jobs", "queues", "leases"];

export function placeIn(hash) {
  const [view, query] = hash.replace(/^#/, "").split(/\?(.*)/s);
  const said = new URLSearchParams(query);
  const parts = PARTS.filter((part) => said.get(part)).map((part) => [part, said.get(part)]);
  const prefix = said.get("prefix-id") ?? toId(said.get("prefix") ?? "");
  return { view: VIEWS.includes(view) ? view : "overview", prefix, ...Object.fromEntries(parts) };
}

export function address({ view, prefix = "", ...rest }) {
  const text = toText(prefix);
  const start = text === null ? { "prefix-id": prefix } : { prefix: text };
  const said = query({ ...start, ...Object.fromEntries(PARTS.map((part) => [part, rest[part]])) });
  return `#${view}${said}`;
}

// "?a=1&b=2" of what is neither empty nor missing.
export function query(parts) {
  const said = new URLSearchParams(Object.entries(parts).filter(([, value]) => value)).toString();
  return said && `?${said}`;
}
