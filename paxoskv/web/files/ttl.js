// The choice of a TTL in the form of a key. A choice is {kind, amount, unit}, where the amount is as it was typed.

import { h } from "./draw.js";
import { UNITS_S } from "./format.js";

const KEEP = "keep";
const NEVER = "never";
const AFTER = "after";

export const UNCHANGED = { kind: KEEP, amount: "", unit: "minute" };

// The `ttl_ms` of a request: null to keep what the key has, 0 for none, and NaN if the amount is no time.
// seen: the version that is replaced. A holder must end with its client, so it offers no choice.
export function ttlMs({ kind, amount, unit }, seen) {
  if (kind === KEEP || seen.is_holder) return null;
  if (kind === NEVER) return 0;
  const ms = /^\s*\d*\.?\d+\s*$/.test(amount) ? Math.ceil(Number(amount) * 1000 * UNITS_S[unit]) : NaN;
  return ms > 0 && Number.isFinite(ms) ? ms : NaN;
}

export function isChosen({ kind }) {
  return kind !== KEEP;
}

// choose: gets the new choice.
export function showTtl(choice, seen, choose) {
  if (seen.is_holder) return null;
  const { kind, amount, unit } = choice;
  const { exists, expiry } = seen;
  const field = (part) => ({ name: part, oninput: ({ target }) => choose({ ...choice, [part]: target.value }) });
  const option = (value, label) => h("option", { key: value, value }, label);
  const kinds = [
    expiry && option(KEEP, exists ? `Keep its ${expiry}` : `Choose: it had a ${expiry}`),
    option(expiry || kind === NEVER ? NEVER : KEEP, "Never"),
    option(AFTER, "After …"),
  ];
  const units = Object.keys(UNITS_S).map((one) => option(one, `${one}s`));
  const isDetached = exists && expiry === "lease" && kind !== KEEP;
  return h(
    "div",
    { key: "ttl", class: "ttl" },
    h("label", {}, "Expires", h("select", { ...field("kind"), value: kind }, kinds)),
    kind === AFTER && [
      h("input", { ...field("amount"), value: amount, inputmode: "decimal", autocomplete: "off", "aria-label": "TTL" }),
      h("select", { ...field("unit"), value: unit, "aria-label": "Unit of the TTL" }, units),
    ],
    isDetached && h("p", { class: "quiet", role: "status" }, "The key will no longer end with its lease."),
  );
}
