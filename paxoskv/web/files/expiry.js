// A write without a choice of a TTL keeps the TTL or lease that its key has now. If that is gone, the user decides
// whether to write without it.

import { insist } from "./dialog.js";
import { watchUser } from "./focus.js";
import { send } from "./node.js";

const PERMANENT = 412;

export const HOLDER =
  "This key looks like that of a lock, a claim or a registration. " +
  "It cannot be brought back here, because it would outlive its client.";

// What several versions of a key say about its expiry. Any of them may be missing.
export function expiryOf(...versions) {
  return { expiry: versions.find((one) => one?.expiry)?.expiry, is_holder: versions.some((one) => one?.is_holder) };
}

// Set or restore a key, given the result of `expiryOf`. Throws as `send` does, and if the user cancels.
export async function put(request, { expiry, is_holder }) {
  if (Number.isFinite(request.ttl_ms)) return send("key", request);
  const isWaiting = watchUser();
  try {
    return await send("key", { ...request, must_expire: Boolean(expiry || (is_holder && !request.modified)) });
  } catch (error) {
    if (error.status !== PERMANENT) throw error;
  }
  if (is_holder) throw new Error(HOLDER);
  const text = `This key had a ${expiry}, but has none now. If you write it here, it will never expire.`;
  const question = { title: "Make this key permanent?", text, yes: "Make permanent" };
  await insist(question, `the key has lost its ${expiry}`, isWaiting);
  return send("key", request);
}
