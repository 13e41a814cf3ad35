// The view of one key: its value, its actions and its history.

import { answerTo } from "./answers.js";
import { copy } from "./copy.js";
import { h } from "./draw.js";
import { draftOf, edit } from "./drafts.js";
import { isEditable, remove } from "./edits.js";
import { expiryOf } from "./expiry.js";
import { ago, bytes, count, duration, leaseEnd, many, pending, size } from "./format.js";
import { showForm } from "./form.js";
import { historyQuestions, lastVersion, showHistory } from "./history.js";
import { NEW, toText } from "./ids.js";
import { formatted } from "./json.js";
import { showHowToAllow, who } from "./login.js";
import { changed, model } from "./model.js";
import { address } from "./place.js";
import { showRole } from "./queue_keys.js";

export function entryQuestions(place) {
  return place.key && place.key !== NEW ? [`key?id=${place.key}`, ...historyQuestions(place)] : [];
}

export function showEntry(place) {
  const { key } = place;
  const name = toText(key);
  const head = h(
    "p",
    { class: "head" },
    key !== NEW &&
      name &&
      h("button", { type: "button", onclick: () => copy(name, "The name was copied") }, "Copy name"),
    h("a", { href: address({ ...place, key: null, version: null, before: null }) }, "Close"),
  );
  const panel = (...shown) =>
    h("article", { id: "entry", key, class: "entry", tabindex: "-1", "aria-label": "The chosen key" }, head, shown);
  if (key === NEW) return draftOf(NEW) && panel(h("h2", {}, "A new key"), showForm(draftOf(NEW)));
  const { data: entry, error } = answerTo(`key?id=${key}`);
  const draft = draftOf(key);
  if (!entry)
    return panel(
      h("h2", {}, name),
      draft && showForm(draft),
      pending(error),
    );
  return panel(
    h("h2", {}, bytes(entry.key)),
    entry.role && showRole(entry.role, entry.now_s),
    draft ? showForm(draft, entry) : [value(entry), actions(place, entry)],
    facts(entry),
    showHistory(place, entry),
  );
}

function value(entry) {
  if (!entry.exists) return h("p", {}, "This key does not exist.");
  return [
    h("pre", { key: "value", class: "value", tabindex: "0" }, (!model.isRaw && json(entry)) || bytes(entry.value)),
    entry.is_cut && h("p", { class: "quiet" }, "Only the beginning is shown. Download the value to see all of it."),
  ];
}

function json({ value_text }) {
  return value_text && formatted(value_text);
}

function actions(place, entry) {
  const { id, exists, value_text, may_change } = entry;
  const last = exists ? entry : lastVersion(place);
  const was = { ...entry, ...expiryOf(last) };
  const mayEdit = may_change && isEditable(entry) && last && (exists || !last.is_holder);
  const button = (label, onclick, more) => h("button", { type: "button", onclick, ...more }, label);
  const format = () => {
    model.isRaw = !model.isRaw;
    changed();
  };
  return [
    h(
      "p",
      { class: "actions" },
      mayEdit && button(exists ? "Edit" : "Create", () => edit(was), { id: "edit" }),
      exists && value_text !== null && button("Copy", () => copy(value_text, "The value was copied")),
      exists && h("a", { class: "button", href: `page/value?id=${id}`, download: true }, "Download"),
      may_change && exists && button("Delete", () => remove(entry), { id: "delete", class: "danger" }),
      exists && json(entry) && button("Formatted", format, { class: "toggle", "aria-pressed": String(!model.isRaw) }),
    ),
    may_change &&
      !isEditable(entry) &&
      h(
        "p",
        { class: "quiet" },
        "This value cannot be edited here: it is too long, is not text, or has mixed line endings. Use ",
        h("code", {}, "paxoskv put"),
        ".",
      ),
    !may_change &&
      who().may_write &&
      h("p", { class: "quiet" }, "This key is read-only, because your roles may not write it. ", showHowToAllow()),
  ];
}

function facts(entry) {
  if (!entry.exists) return null;
  const { now_s, version, expires_ms, lease, lease_ms, lease_ttl_ms } = entry;
  const when = (timeS, revision) => [ago(timeS, now_s), timeS && ", ", `revision ${count(revision)}`];
  const rows = [
    ["Changed", [when(entry.modified_s, entry.modified), version > 1 && `, ${many(version, "version")}`]],
    version > 1 && ["Created", when(entry.created_s, entry.created)],
    ["Size", size(entry.value_bytes)],
    expires_ms !== null && ["Expires", `in ${duration(expires_ms / 1000)}`],
    lease && ["Lease", [h("a", { href: "#leases" }, lease), ` ${leaseEnd(lease_ms, lease_ttl_ms)}`]],
  ];
  return h(
    "dl",
    { key: "facts", class: "facts" },
    rows.filter(Boolean).map(([term, fact]) => [h("dt", {}, term), h("dd", {}, fact)]),
  );
}
