// JSON made readable: only blanks between its parts change, so that long numbers and repeated names stay as they are.

const PART = /"(?:[^"\\]|\\.)*"|[[\]{},:]|[^\s[\]{},:"]+/gs;
const BLANKS = /[ \t\r\n]*/y;
const OPEN_STRING = /"(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})*/y;
const LITERAL = /true|false|null|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?/y;
const CLOSING = { "[": "]", "{": "}" };

// Whether a text is a JSON object or array. A number or a word may be JSON too, but seldom is meant to be.
export function isJson(text) {
  return /^\s*[[{]/.test(text) && jsonError(text) === null;
}

// The first error in a text as {at, expected}, or null if it is JSON. The errors of JSON.parse often lack the place.
export function jsonError(text) {
  let at = 0;
  const skip = (pattern) => {
    pattern.lastIndex = at;
    const isThere = pattern.test(text);
    if (isThere) at = pattern.lastIndex;
    return isThere;
  };
  const take = (mark) => skip(BLANKS) && text[at] === mark && ++at;
  const closings = [];
  let isName = false;
  while (skip(BLANKS)) {
    const closing = CLOSING[text[at]];
    if (skip(OPEN_STRING)) {
      if (!skip(/"/y)) return { at, expected: text[at] === "\\" ? "a valid escape" : "a closing quote" };
      if (isName) {
        if (!take(":")) return { at, expected: "a colon" };
        isName = false;
        continue;
      }
    } else if (isName) return { at, expected: "a name in double quotes" };
    else if (closing) {
      at += 1;
      if (!take(closing)) {
        closings.push(closing);
        isName = closing === "}";
        continue;
      }
    } else if (!skip(LITERAL)) return { at, expected: "a value" };
    while (closings.length && take(closings.at(-1))) closings.pop();
    if (!closings.length) break;
    if (!take(",")) return { at, expected: `a comma or ${closings.at(-1)}` };
    isName = closings.at(-1) === "}";
  }
  skip(BLANKS);
  return at < text.length ? { at, expected: "the end of the text" } : null;
}

// Returns null unless the text is a JSON object or array.
export function formatted(text) {
  if (!isJson(text)) return null;
  const parts = text.match(PART);
  const lines = [""];
  let depth = 0;
  const turn = (by) => {
    depth += by;
    lines.push("  ".repeat(depth));
  };
  parts.forEach((part, index) => {
    const closes = "]}".includes(part);
    if (closes && !"[{".includes(parts[index - 1])) turn(-1);
    lines[lines.length - 1] += part === ":" ? ": " : part;
    if (part === "," || ("[{".includes(part) && !"]}".includes(parts[index + 1]))) turn(part === "," ? 0 : 1);
  });
  return lines.join("\n");
}
