// What differs between two texts, line by line.

const CELLS_MAX = 1_000_000; // above this, everything between the first and last difference counts as changed

// Returns [{sign: " ", "-" or "+", line}].
export function difference(before, after) {
  const [old, now] = [before.split("\n"), after.split("\n")];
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
