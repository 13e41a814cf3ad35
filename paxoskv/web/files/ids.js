// Keys may be any bytes: the page names them by an id, which is URL-safe base64.

const encoder = new TextEncoder();
const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function toId(text) {
  const binary = Array.from(encoder.encode(text), (byte) => String.fromCharCode(byte)).join("");
  return btoa(binary).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

// The exact text of a key, or null if it is not UTF-8.
export function toText(id) {
  try {
    return strict.decode(
      Uint8Array.from(atob(id.replaceAll("-", "+").replaceAll("_", "/")), (one) => one.charCodeAt(0)),
    );
  } catch {
    return null;
  }
}
