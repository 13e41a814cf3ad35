// The list of keys: folders and keys by their names, what a search finds, or the latest changes. `entry.js` shows a key.

import { answerTo } from "./answers.js";
import { h } from "./draw.js";
import { unsaved } from "./drafts.js";
import { removeFolder } from "./edits.js";
import { entryQuestions, showEntry } from "./entry.js";
import { ago, below, bytes, many, name, pending, size } from "./format.js";
import { NEW, toId, toText } from "./ids.js";
import { mayRead, showLoginFirst, showReadOnly, who } from "./login.js";
import { showLimit } from "./scope.js";
import { searchFor } from "./search.js";
import { paged } from "./paging.js";
import { address, query } from "./place.js";
import { showTimes } from "./queue_keys.js";

const LATEST = "latest";
const SIZE = "size";

function listQuestion({ prefix, text, after, order }) {
  if (order === SIZE) return `sizes${query({ prefix })}`;
  return order === LATEST ? `recent${query({ prefix })}` : `keys${query({ prefix, text, after, flat: text && 1 })}`;
}

export function keysQuestions(place) {
  return mayRead() ? [listQuestion(place), ...entryQuestions(place)] : [];
}

export function showKeys(place) {
  if (!mayRead()) return [h("h1", {}, "Keys"), showLoginFirst()];
  return [
    h("div", { class: "title" }, h("h1", {}, "Keys"), order(place), adding(place)),
    showReadOnly(),
    showLimit(),
    folders(place),
    h(
      "div",
      { class: place.key ? "browser open" : "browser" },
      h(
        "div",
        { class: "list" },
        !place.order && searchFor(place, place.prefix ? "Search the names in this folder" : "Search the names of keys"),
        typed(place),
        list(place),
      ),
      place.key && showEntry(place),
    ),
  ];
}

function order({ view, prefix, key, order }) {
  const choice = (label, value) =>
    h("a", { href: address({ view, prefix, key, order: value }), "aria-current": order === value && "true" }, label);
  return h("p", { class: "choice" }, choice("By name", undefined), choice("By size", SIZE), choice("Latest changes", LATEST));
}

function adding(place) {
  return who().may_write && h("a", { class: "button", id: "new", href: address({ ...place, key: NEW }) }, "New key");
}

// The breadcrumbs: a link for each parent folder.
function folders({ view, prefix, order }) {
  const step = (label, start) =>
    h("li", {}, h("a", { href: address({ view, prefix: start, order }) }, h("bdi", {}, label)));
  const text = toText(prefix);
  const parts = prefix && text !== null ? text.split(/(?<=\/)/) : [];
  const starts = prefix ? [] : who().starts;
  return h(
    "nav",
    { "aria-label": "Folders" },
    h(
      "ol",
      { class: "folders" },
      step("All keys", ""),
      parts.map((part, index) => step(part, toId(parts.slice(0, index + 1).join("")))),
      text === null && step("(no text)", prefix),
    ),
    starts.length > 0 &&
      h(
        "ul",
        { class: "folders starts" },
        h("li", {}, "You may read"),
        starts.map(({ key, id }) => step(name(key), id)),
      ),
  );
}

// A reminder of unsaved drafts of other keys.
function typed(place) {
  const others = unsaved().filter((draft) => draft.id !== place.key);
  if (others.length === 0) return null;
  const links = others.map(({ id, name }) =>
    h("a", { href: address({ ...place, key: id }) }, h("bdi", {}, toText(id === NEW ? toId(name) : id) || "a new key")),
  );
  return h(
    "p",
    { key: "unsaved", class: "note", role: "status" },
    "Not saved yet: ",
    links.flatMap((link, index) => (index ? [", ", link] : [link])),
  );
}

function list(place) {
  const { data, error } = answerTo(listQuestion(place));
  return [paged(place, "after", data?.next, data ? listed(place, data) : pending(error)), data && deleting(place, data)];
}

function listed(place, data) {
  const rows =
    place.order === LATEST
      ? data.changes.map((one) => changeRow(place, one, data))
      : data.rows.map((one) => row(place, one, data));
  return [
    rows.length > 0 && h("ul", { class: "keys" }, rows),
    h("p", { class: "quiet", role: "status" }, told(place, data)),
  ];
}

// Only the unfiltered list shows what would be deleted.
function deleting({ prefix, text, order }, listing) {
  const isWhole = toText(prefix)?.endsWith("/") && !text && order !== LATEST;
  if (!isWhole || !listing.total || !who().may_write) return null;
  const onclick = () => removeFolder(prefix, listing);
  return h(
    "p",
    { class: "actions" },
    h("button", { id: "delete-folder", type: "button", class: "danger", onclick }, "Delete folder"),
  );
}

function row(place, one, { now_s }) {
  const { view, prefix, order } = place;
  if (order === SIZE) return sizeRow(place, one);
  if (one.folder) {
    const href = address({ view, prefix: one.id, order });
    return h(
      "li",
      { key: one.id, class: "folder" },
      h("a", { href }, name(below(prefix, one.folder)), h("span", { class: "quiet" }, many(one.count, "key"))),
    );
  }
  return keyRow(
    place,
    one,
    one.id,
    one.modified_s,
    now_s,
    unsaved().some((draft) => draft.id === one.id) && "not saved",
  );
}

function sizeRow({ view, prefix, order }, one) {
  const href = address(one.folder ? { view, prefix: one.id, order } : { view, prefix, order, key: one.id });
  const text = one.folder ? `${size(one.bytes)} in ${many(one.count, "key")}` : size(one.bytes);
  return h(
    "li",
    { key: one.id, class: one.folder && "folder" },
    h("a", { href }, name(below(prefix, one.folder || one.key)), h("span", { class: "quiet when" }, text)),
  );
}

function changeRow(place, one, { now_s }) {
  return keyRow(place, one, `${one.revision} ${one.id}`, one.time_s, now_s);
}

function keyRow(place, one, key, timeS, nowS, mark) {
  // Consecutive changes use different animations, so that each one restarts.
  const isNew = timeS && nowS - timeS < 2 && `changed ${one.modified % 2 ? "odd" : "even"}`;
  return h(
    "li",
    { key, class: isNew },
    h(
      "a",
      {
        href: address({ ...place, key: one.id, before: null, version: null }),
        "data-id": one.id,
        "aria-current": one.id === place.key && "true",
      },
      name(below(place.prefix, one.key)),
      preview(one, nowS),
      h("span", { class: "quiet when" }, mark || ago(timeS, nowS)),
    ),
  );
}

function preview({ exists, has_expired, role, value }, nowS) {
  if (!exists) return h("span", { class: "value gone" }, has_expired ? "expired" : "deleted");
  return role?.due_s === undefined ? bytes(value, { class: "value" }) : h("span", { class: "value" }, showTimes(role, nowS));
}

function searched({ view, prefix, text, key }) {
  const everywhere = h("a", { href: address({ view, text, key }) }, "Search all keys");
  return prefix && [" Only ", h("bdi", {}, toText(prefix) ?? "this folder"), " was searched. ", everywhere];
}

function told(place, { rows, changes, next, total, is_partial, bytes: sizeBytes }) {
  const { text, order, after } = place;
  if (order === SIZE && is_partial)
    return `The node's time was up after the first ${many(total, "key")}, which have ${size(sizeBytes)}. To measure all, run paxoskv ls --by-size.`;
  if (order === SIZE && rows.length) return `${size(sizeBytes)} in ${many(total, "key")}, as the quota counts them`;
  if (order === LATEST)
    return changes.length ? "The latest changes that the history still has." : "The history has no changes here.";
  const more = is_partial ? " so far" : next ? " on this page" : "";
  const none = `No ${after ? "further " : ""}name contains this.`;
  if (text) return [rows.length || is_partial ? `${many(rows.length, "key")} found${more}.` : none, searched(place)];
  return rows.length ? `${many(total, "key")} in all` : after ? "There are no more keys." : "There are no keys here.";
}
