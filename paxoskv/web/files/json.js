// JSON made readable: only blanks between its parts change, so that long numbers and repeated names stay as they are.

const PART = /"(?:[^"\\]|\\.)*"|[[\]{},:]|[^\s[\]{},:"]+/gs;

// Whether a text is a JSON object or array. A number or a word may be JSON too, but seldom is meant to be.
export function isJson(text) {
  return /^\s*[[{]/.test(text) && jsonError(text) === null;
}

// Why a text is not JSON, or null if it is.
export function jsonError(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return error.message;
  }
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
