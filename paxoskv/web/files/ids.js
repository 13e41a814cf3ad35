// Keys may be any bytes: the page names them by an id, which is URL-safe base64.

const encoder = new TextEncoder();
const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export const NEW = "*"; // stands for a key that is yet to be made, and is no id

const encode = (binary) => btoa(binary).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
const decode = (id) => atob(id.replaceAll("-", "+").replaceAll("_", "/"));

export function toId(text) {
  return encode(Array.from(encoder.encode(text), (byte) => String.fromCharCode(byte)).join(""));
}

// An id that somebody has typed, as the node would write it, or "" if it is none.
export function checkedId(typed) {
  try {
    return encode(decode(typed));
  } catch {
    return "";
  }
}

// The exact text of a key, or null if it is not UTF-8.
export function toText(id) {
  try {
    return strict.decode(Uint8Array.from(decode(id), (one) => one.charCodeAt(0)));
  } catch {
    return null;
  }
}
