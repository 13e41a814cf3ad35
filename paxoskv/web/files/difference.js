// What differs between two texts, line by line.

import { h } from "./draw.js";
import { many } from "./format.js";
import { formatted } from "./json.js";

const CONTEXT = 3; // unchanged lines on each side of a change
const TAGS = { "+": "ins", "-": "del", " ": "span" };
const CELLS_MAX = 1_000_000; // above this, everything between the first and last difference counts as changed

// The lines that differ between two versions of a key.
export function showDifference(before, after) {
  const stored = [before, after].map((entry) => (entry.exists ? entry.value_text : ""));
  if (stored.includes(null))
    return h("p", { class: "quiet" }, "The values cannot be compared here, because one is too long or is not text.");
  if (stored[0] === stored[1])
    return h("p", { class: "quiet" }, stored[0] ? "The value is the same." : "The value is empty.");
  // Formatting finds the change in one long line, but would hide a change of the layout alone.
  const json = stored.map((text) => text && formatted(text));
  const texts = json.includes(null) || json[0] === json[1] ? stored : json;
  return h("pre", { class: "difference", tabindex: "0" }, folded(difference(...texts)).map(showLine));
}

function showLine({ sign, line, skipped }) {
  if (skipped > 1) return h("span", { class: "gone" }, `  … ${many(skipped, "unchanged line")}\n`);
  return h(TAGS[sign], {}, `${sign} ${line}\n`);
}

// Replace each run of lines that are far from a change with its first line, and its length as `skipped`.
function folded(lines) {
  const found = [];
  lines.forEach((line, at) => {
    if (lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(({ sign }) => sign !== " ")) found.push(line);
    else if (found.at(-1)?.skipped) found.at(-1).skipped += 1;
    else found.push({ ...line, skipped: 1 });
  });
  return found;
}

// Returns [{sign: " ", "-" or "+", line}].
function difference(before, after) {
  const [old, now] = [before, after].map((text) => (text ? text.split("\n") : []));
  let head = 0;
  while (head < old.length && head < now.length && old[head] === now[head]) head += 1;
  let tail = 0;
  while (tail < old.length - head && tail < now.length - head && old.at(-1 - tail) === now.at(-1 - tail)) tail += 1;
  const signed = (sign, lines) => lines.map((line) => ({ sign, line }));
  return [
    ...signed(" ", old.slice(0, head)),
    ...between(old.slice(head, old.length - tail), now.slice(head, now.length - tail), signed),
    ...signed(" ", old.slice(old.length - tail)),
  ];
}

// By the longest common subsequence.
function between(old, now, signed) {
  if (old.length * now.length > CELLS_MAX) return [...signed("-", old), ...signed("+", now)];
  const width = now.length + 1;
  const common = new Uint32Array((old.length + 1) * width); // of what follows line i of `old` and line j of `now`
  for (let i = old.length - 1; i >= 0; i -= 1) {
    for (let j = now.length - 1; j >= 0; j -= 1) {
      const at = i * width + j;
      common[at] = old[i] === now[j] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  const found = [];
  let [i, j] = [0, 0];
  while (i < old.length || j < now.length) {
    const at = i * width + j;
    if (i < old.length && j < now.length && old[i] === now[j]) {
      found.push({ sign: " ", line: old[i] });
      i += 1;
      j += 1;
    } else if (j === now.length || (i < old.length && common[at + width] >= common[at + 1])) {
      found.push({ sign: "-", line: old[i] });
      i += 1;
    } else {
      found.push({ sign: "+", line: now[j] });
      j += 1;
    }
  }
  return found;
}
