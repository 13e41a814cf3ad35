// Numbers, times, and keys and values as people read them.

import { h } from "./draw.js";
import { toText } from "./ids.js";

const TAIL = 12;
export const UNITS_S = { day: 86400, hour: 3600, minute: 60, second: 1 };

// A value from the node: strings, alternately plain and escaped. <bdi> isolates its text direction.
export function bytes(parts, attributes = {}) {
  if (parts.length === 0) return h("bdi", attributes, h("span", { class: "quiet" }, "(empty)"));
  return h(
    "bdi",
    attributes,
    parts.map((text, index) => (index % 2 ? h("span", { class: "escaped" }, text) : text)),
  );
}

// The name of a key or folder. Where room is short the middle is left out, since most names differ at the end.
export function name(parts) {
  const last = parts.length % 2 ? [...parts.at(-1)] : []; // whole characters
  const tail = last.length > 2 * TAIL ? last.splice(-TAIL).join("") : "";
  const { children } = bytes(tail ? [...parts.slice(0, -1), last.join("")] : parts);
  return h("bdi", { class: "name" }, h("span", {}, children), tail && h("span", { class: "tail" }, tail));
}

// A message from the node, with the commands between its backticks as code.
export function prose(text) {
  return text?.split(/`([^`]+)`/).map((part, index) => (index % 2 ? h("code", {}, part) : part));
}

// What stands in the place of an answer that has not come.
export function pending(error) {
  return h("p", { class: "quiet", role: "status" }, error ? prose(error.message) : "Loading …");
}

// The process that holds a lease.
export function process({ host, pid }) {
  return [bytes(host), ` process ${pid}`];
}

// The name relative to the folder whose id is `prefix`.
export function below(prefix, parts) {
  const folder = (toText(prefix) ?? "").replace(/[^/]*$/, "");
  const isAll = parts.length === 1 && parts[0] === folder;
  return parts[0]?.startsWith(folder) && !isAll ? [parts[0].slice(folder.length), ...parts.slice(1)] : parts;
}

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const precise = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

export function count(number) {
  return number < 10 ? precise.format(number) : whole.format(number);
}

// "1 key", "1,204 keys"
export function many(number, one, more = `${one}s`) {
  return `${whole.format(number)} ${number === 1 ? one : more}`;
}

export function size(count) {
  const units = ["B", "KB", "MB", "GB", "TB"];
  let unit = 0;
  while (count >= 1000 && unit < units.length - 1) {
    count /= 1000;
    unit += 1;
  }
  return `${precise.format(count)} ${units[unit]}`;
}

export function duration(seconds) {
  if (seconds < 90) return `${Math.max(0, Math.round(seconds))} s`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
  if (seconds < 129600) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

// "every 86400 s" becomes "every day". A period is never rounded.
export function scheduleInWords(schedule) {
  return schedule?.replace(/^every (\d+) s\b/, (_, seconds) => {
    const [unit, length] = Object.entries(UNITS_S).find(([, one]) => seconds % one === 0);
    return `every ${seconds / length === 1 ? unit : many(seconds / length, unit)}`;
  });
}

export function leaseEnd(leftMs, ttlMs = null) {
  return `ends in ${duration(leftMs / 1000)} unless it is renewed${ttlMs ? ` (TTL ${duration(ttlMs / 1000)})` : ""}`;
}

const clock = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "medium" });

// A relative time, with the exact time as a tooltip. Both arguments are Unix times of the node.
export function ago(timeS, nowS) {
  if (timeS === null || timeS === undefined) return null;
  return moment(timeS, nowS - timeS < 1 ? "just now" : `${duration(nowS - timeS)} ago`);
}

// The same for a time that may lie ahead.
export function when(timeS, nowS) {
  return timeS > nowS ? moment(timeS, `in ${duration(timeS - nowS)}`) : ago(timeS, nowS);
}

// The time that has passed, in the same way.
export function elapsed(timeS, nowS) {
  return moment(timeS, duration(nowS - timeS));
}

function moment(timeS, text) {
  const date = new Date(timeS * 1000);
  return h("time", { datetime: date.toISOString(), title: clock.format(date) }, text);
}
