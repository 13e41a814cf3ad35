// The versions of a key, the latest first; one of them opens to show what it changed, and can be brought back.

import { answerTo } from "./answers.js";
import { showDifference } from "./difference.js";
import { h } from "./draw.js";
import { restore } from "./edits.js";
import { HOLDER } from "./expiry.js";
import { ago, bytes, count, pending } from "./format.js";
import { paged } from "./paging.js";
import { address, query } from "./place.js";

const NOW = "now";
const GONE = 410; // the revision was compacted

const listQuestion = ({ key, before }) => `history${query({ id: key, before })}`;
const versionQuestion = ({ key }, revision) => `key${query({ id: key, revision })}`;
const before = ({ version }) => version - 1; // 0: before everything

export function historyQuestions(place) {
  const { version, against } = place;
  const questions = [listQuestion(place)];
  if (version) questions.push(versionQuestion(place, version));
  if (version && against !== NOW && before(place)) questions.push(versionQuestion(place, before(place)));
  return questions;
}

// The newest version with a value on this page of the history: {} if there is none, and null until that is known.
export function lastVersion(place) {
  const { data } = answerTo(listQuestion(place));
  return data && (data.changes.find((change) => change.exists) ?? {});
}

export function showHistory(place, entry) {
  const { data, error } = answerTo(listQuestion(place));
  const rows = data?.changes.map((change) => version(place, entry, change, data.now_s));
  return paged(
    { ...place, version: null },
    "before",
    data?.next,
    h("h3", {}, "History"),
    rows?.length > 0 && h("ol", { class: "history" }, rows),
    rows?.length === 0 && h("p", { class: "quiet" }, "No changes remain in the history."),
    !data && pending(error),
  );
}

function version(place, entry, change, nowS) {
  const isOpen = place.version === String(change.revision);
  const href = address({ ...place, version: isOpen ? null : change.revision, against: null });
  return h(
    "li",
    { key: change.revision },
    h(
      "a",
      { href, "aria-expanded": String(isOpen) },
      h("span", { class: "quiet when" }, ago(change.time_s, nowS) ?? `revision ${count(change.revision)}`),
      change.exists ? bytes(change.value) : h("span", { class: "gone" }, change.has_expired ? "expired" : "deleted"),
      change.expiry && h("span", { class: "quiet expiry" }, `with a ${change.expiry}`),
    ),
    isOpen && opened(place, entry, change),
  );
}

function opened(place, entry, change) {
  const isAgainstNow = place.against === NOW;
  const then = answerTo(versionQuestion(place, change.revision)).data;
  const previous = answerTo(versionQuestion(place, before(place)));
  const isFirst = !before(place) || (change.version === 1 && previous.error?.status === GONE);
  const known = isAgainstNow ? entry : isFirst && { exists: false };
  const other = known ? { data: known } : previous;
  const compare = (label, against) =>
    h("a", { href: address({ ...place, against }), "aria-current": place.against === against && "true" }, label);
  const isPresent = entry.exists && entry.modified === change.revision;
  return h(
    "div",
    { class: "version" },
    h("p", { class: "choice" }, compare("What it changed", undefined), !isPresent && compare("Compared with now", NOW)),
    then && other.data && (isAgainstNow ? showDifference(then, other.data) : showDifference(other.data, then)),
    then &&
      !other.data &&
      other.error && [
        h("p", { class: "quiet" }, other.error.status === GONE ? "The previous version is gone." : other.error.message),
        h("pre", {}, bytes(then.value ?? [])),
      ],
    entry.may_change && change.exists && !isPresent && restoring(entry, change),
  );
}

function restoring(entry, change) {
  if (change.is_holder) return h("p", { class: "quiet" }, HOLDER);
  return h(
    "p",
    { class: "actions" },
    h("button", { type: "button", class: "restore", onclick: () => restore(entry, change) }, "Restore this version"),
  );
}
