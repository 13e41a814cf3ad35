// The overview of the cluster: its problems, its members, and charts of the last minutes.

import { answerTo } from "./answers.js";
import { chart } from "./chart.js";
import { h } from "./draw.js";
import { count, duration, prose, size } from "./format.js";
import { address } from "./place.js";
import { leader, showLeaderFor, silentS } from "./state.js";

const milliseconds = (value) => `${count(value)} ms`;

export function showOverview() {
  const { data, error } = answerTo("overview");
  const verdict = (text) => h("h1", { id: "verdict", role: "status" }, text);
  if (!data)
    return [
      verdict(silentS() ? "This node does not answer" : "Loading …"),
      error && h("p", { class: "quiet" }, prose(error.message)),
    ];
  return [
    verdict(silentS() ? "This node does not answer" : data.verdict),
    h("p", { class: "quiet" }, silentS() ? "This is its last known state." : prose(`${data.summary} ${survives(data)}`)),
    !silentS() && h("ul", { class: "problems" }, data.problems.map(problem)),
    !silentS() && data.job_problems?.length > 0 && problemsOf("job", "Jobs", data.job_problems),
    !silentS() && data.queue_problems?.length > 0 && problemsOf("queue", "Queues", data.queue_problems),
    h("h2", {}, "Members"),
    h(
      "ol",
      { id: "members", class: "members" },
      data.members.map((member) => memberRow(member, data)),
    ),
    h("h2", {}, "The last few minutes"),
    showLeaderFor("charts", "overview"),
    h("div", { id: "charts", class: "charts" }, curves(data.recent)),
    h(
      "details",
      { id: "reasons" },
      h("summary", {}, "Why this node refused or waited"),
      data.reasons.length ? h("ul", {}, data.reasons.map(reasonRow)) : h("p", {}, "It has refused nothing."),
    ),
  ];
}

function reasonRow({ reason, about, ago_s, count: times }) {
  const when = ` (${count(times)}×, last ${duration(ago_s)} ago)`;
  return h("li", { key: reason }, h("b", {}, reason), about && prose(`: ${about}`), h("span", { class: "quiet" }, when));
}

function survives({ failure_tolerance: count }) {
  if (count === null || leader() === null) return "";
  if (count === 0) return "If a node fails now, the cluster may stop.";
  return `The cluster would survive the loss of any ${count === 1 ? "one node" : `${count} nodes`} now.`;
}

function problem({ severity, what, remedy }) {
  return h("li", { class: severity }, h("strong", {}, prose(what)), prose(remedy));
}

// These have their own heading, because the verdict counts only the problems of the cluster.
function problemsOf(kind, title, problems) {
  const link = h("a", { href: address({ view: `${kind}s`, trouble: kind === "queue" && 1 }) }, `Show the ${kind}s`);
  const rows = problems.map(({ severity, what }) => h("li", { class: severity }, h("strong", {}, what), link));
  return h("div", { id: `${kind}-problems`, key: kind }, h("h2", {}, title), h("ul", { class: "problems" }, rows));
}

function memberRow(member, found) {
  const { node, role, severity, http, state } = member;
  const name = `Node ${node}`;
  const fact = (term, value, tell) => h("div", {}, h("dt", {}, term), h("dd", {}, value === null ? "–" : tell(value)));
  return h(
    "li",
    { key: node, class: `${severity} ${role === "leader" ? "leads" : ""}` },
    h("b", {}, http && node !== found.node ? h("a", { href: http }, name) : name),
    h("span", { class: "role" }, state),
    h(
      "dl",
      {},
      fact("applied", member.applied_slot, count),
      fact("journal", member.journal_bytes, size),
      fact("up", member.uptime_s, duration),
    ),
  );
}

function curves({ step_s, series }) {
  const one = (title, tell, name) => chart(title, tell, [{ values: series[name] }], step_s);
  const two = (title, median, slow) => {
    const both = [
      { name: "p50", values: series[median] },
      { name: "p99", values: series[slow] },
    ];
    return chart(title, milliseconds, both, step_s);
  };
  return [
    one("Writes per second", count, "writes_per_s"),
    one("Reads per second", count, "reads_per_s"),
    two("A write takes", "write_p50_ms", "write_p99_ms"),
    two("A read takes", "read_p50_ms", "read_p99_ms"),
    one("Use of the quota", (value) => `${count(value)} %`, "quota_used_percent"),
    one("Memory of this node", size, "memory_bytes"),
    one("Disk of this node", size, "disk_bytes"),
  ];
}
