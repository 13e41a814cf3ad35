// The node's status, which is always visible so that old data does not look current.

import { answerTo } from "./answers.js";
import { h } from "./draw.js";
import { duration } from "./format.js";
import { address } from "./place.js";

const ID_CHARS = 8;
const list = new Intl.ListFormat("en");

export function silentS() {
  return answerTo("who").silentS; // the quickest to answer
}

export function leader() {
  return answerTo("overview").data?.members.find(({ role }) => role === "leader")?.node ?? null;
}

// The host and the start of the cluster's id, which tell one cluster from another.
export function where() {
  const cluster = answerTo("overview").data?.cluster;
  return cluster ? `${location.host} · cluster ${cluster.slice(0, ID_CHARS)}` : location.host;
}

// This node's number, and the cluster's health in one word.
export function showState() {
  const { data } = answerTo("overview");
  if (!data) return null;
  const worst = data.problems[0] ?? data.job_problems?.[0] ?? data.queue_problems?.[0];
  const severity = silentS() ? "error" : (worst?.severity ?? "fine");
  const word = silentS()
    ? "no answer"
    : leader() === null
      ? "no leader"
      : leader() === data.node
        ? "leads"
        : `node ${leader()} leads`;
  return h(
    "a",
    { class: `state ${severity}`, href: address({ view: "overview" }) },
    `node ${data.node}`,
    h("span", {}, ` · ${word}`),
  );
}

// Point to the leader, which gets all writes and most reads. what: that which a view shows of this node alone.
export function showLeaderFor(what, view) {
  const { data } = answerTo("overview");
  const leading = data?.members.find(({ role }) => role === "leader");
  if (!leading || leading.node === data.node) return null;
  const name = `node ${leading.node}`;
  const link = leading.http ? h("a", { href: `${leading.http}${address({ view })}` }, name) : name;
  return h("p", { class: "quiet" }, `These ${what} are for node ${data.node}. Most requests go to `, link, ".");
}

export function showTrouble() {
  const text = trouble();
  return text && h("p", { class: "note" }, text, silentS() > 0 && otherNodes());
}

// Links to the same view on the other members, as this node last knew them.
function otherNodes() {
  const { data } = answerTo("overview");
  const others = data?.members.filter(({ node, http }) => http && node !== data.node) ?? [];
  const link = ({ node, http }) => h("a", { href: `${http}${location.hash}` }, `node ${node}`);
  return others.length > 0 && [" Try ", others.map((one, index) => [index > 0 && ", ", link(one)]), "."];
}

function trouble() {
  const { data, error } = answerTo("overview");
  const why = error ? ` ${error.message}.` : "";
  if (silentS())
    return `This node has not answered for ${duration(silentS())}. What you see is from before that.${why}`;
  if (data && leader() === null)
    return "No leader is known here. What you see may be old, and nothing can be saved until there is one.";
  const silent = data?.members.filter(({ role }) => role === null).map(({ node }) => String(node)) ?? [];
  if (silent.length === 0) return null;
  const subject = silent.length === 1 ? `Node ${silent[0]} does` : `Nodes ${list.format(silent)} do`;
  return h("a", { href: address({ view: "overview" }) }, `${subject} not answer.`);
}
