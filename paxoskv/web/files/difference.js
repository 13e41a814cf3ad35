// What differs between two texts, line by line.

import { h } from "./draw.js";
import { many } from "./format.js";
import { formatted } from "./json.js";

const CONTEXT = 3; // unchanged lines on each side of a change
const TAGS = { "+": "ins", "-": "del", " ": "span" };
const EDITS_MAX = 2000; // above this, everything between the first and last difference counts as changed
const shown = new WeakMap(); // a conflict is drawn again for every typed character

// The lines that differ between two versions of a key.
export function showDifference(before, after) {
  if (shown.get(after)?.before !== before) shown.set(after, { before, view: compare(before, after) });
  return shown.get(after).view;
}

function compare(before, after) {
  const stored = [before, after].map((entry) => (entry.exists ? entry.value_text : ""));
  if (stored.includes(null))
    return h("p", { class: "quiet" }, "The values cannot be compared here, because one is too long or is not text.");
  if (stored[0] === stored[1])
    return h("p", { class: "quiet" }, stored[0] ? "The value is the same." : "The value is empty.");
  // Formatting finds the change in one long line, but would hide a change of the layout alone.
  const json = stored.map((text) => text && formatted(text));
  const texts = json.includes(null) || json[0] === json[1] ? stored : json;
  return h("pre", { class: "difference", tabindex: "0" }, runs(difference(...texts)).map(showRun));
}

// Group neighbouring lines that have the same sign.
function runs(lines) {
  const found = [];
  for (const { sign, line } of lines) {
    if (found.at(-1)?.sign !== sign) found.push({ sign, lines: [] });
    found.at(-1).lines.push(`${sign} ${line}\n`);
  }
  return found;
}

// Unchanged lines that are far from a change are only counted.
function showRun({ sign, lines }, at, all) {
  const show = (some) => some.length > 0 && h(TAGS[sign], {}, some.join(""));
  const start = at > 0 ? CONTEXT : 0;
  const end = lines.length - (at < all.length - 1 ? CONTEXT : 0);
  if (sign !== " " || end - start < 2) return show(lines);
  const skipped = h("span", { class: "gone" }, `  … ${many(end - start, "unchanged line")}\n`);
  return [show(lines.slice(0, start)), skipped, show(lines.slice(end))];
}

// Returns [{sign: " ", "-" or "+", line}].
export function difference(before, after) {
  const [old, now] = [before, after].map((text) => (text ? text.split("\n") : []));
  let head = 0;
  while (head < old.length && head < now.length && old[head] === now[head]) head += 1;
  let tail = 0;
  while (tail < old.length - head && tail < now.length - head && old.at(-1 - tail) === now.at(-1 - tail)) tail += 1;
  return [
    ...signed(" ", old.slice(0, head)),
    ...between(old.slice(head, old.length - tail), now.slice(head, now.length - tail)),
    ...signed(" ", old.slice(old.length - tail)),
  ];
}

function signed(sign, lines) {
  return lines.map((line) => ({ sign, line }));
}

// Myers' algorithm, which is fast for a long text with few edits. Of all paths with the same number of edits,
// paths[n] is the one with n removals that gets furthest: to line i of `old` and line j of `now`.
function between(old, now) {
  const advance = (from, sign, i, j) => {
    const start = i;
    for (; i < old.length && old[i] === now[j]; i += 1) j += 1;
    return { from, sign, start, i, j };
  };
  let paths = [advance(null, null, 0, 0)];
  while (paths.length <= EDITS_MAX) {
    const whole = paths.find(({ i, j }) => i === old.length && j === now.length);
    if (whole) return linesOf(whole, old, now);
    paths = [...paths, null].map((adding, removals) => {
      const removing = removals > 0 && paths[removals - 1];
      if (!removing || (adding && adding.i > removing.i)) return advance(adding, "+", adding.i, adding.j + 1);
      return advance(removing, "-", removing.i + 1, removing.j);
    });
  }
  return [...signed("-", old), ...signed("+", now)];
}

function linesOf(path, old, now) {
  const found = [];
  for (let step = path; step; step = step.from) {
    const { from, sign, start, i } = step;
    found.push(signed(" ", old.slice(start, i)));
    if (from) found.push({ sign, line: sign === "-" ? old[from.i] : now[from.j] });
  }
  return found.reverse().flat();
}
