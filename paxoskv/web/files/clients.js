// The programs that use this node, the busiest first.

import { answerTo } from "./answers.js";
import { h } from "./draw.js";
import { count, name, pending, prose, size } from "./format.js";
import { mayRead, showLoginFirst, who } from "./login.js";
import { showLeaderFor } from "./state.js";

const COLUMNS = ["Client", "Requests/s", "In/s", "Out/s", "Connections", "Watches", "Mostly"];
const ABOUT =
  "The programs that use this node, the busiest first, from a short count every few seconds. " +
  "`paxoskv clients list` adds up all nodes.";

// The node would write each refusal into its audit log, so the page does not ask in vain.
function mayList() {
  const { is_admin, is_enforced } = who();
  return is_admin || is_enforced === false;
}

export const clientsQuestions = () => (mayList() ? ["clients"] : []);

export function showClients() {
  return [h("h1", {}, "Clients"), h("p", { class: "quiet" }, prose(ABOUT)), content()];
}

function content() {
  if (!mayRead()) return showLoginFirst();
  if (who().user && !mayList()) return h("p", {}, prose("Only users with the role `admin` may see this."));
  const { data, error } = answerTo("clients");
  return [showLeaderFor("figures", "clients"), data ? listed(data) : pending(error)];
}

// A narrow window scrolls the table by itself, so it has to take the focus.
function listed({ clients, is_complete }) {
  if (clients.length === 0) return h("p", { class: "quiet", role: "status" }, "No client uses this node now.");
  const heading = h("tr", {}, COLUMNS.map((title) => h("th", { scope: "col" }, title)));
  return [
    h(
      "div",
      { class: "table clients", role: "region", "aria-label": "Clients", tabindex: "0" },
      h("table", {}, h("thead", {}, heading), h("tbody", {}, clients.map(showClient))),
    ),
    !is_complete && h("p", { class: "quiet" }, "This node has more clients than it can list."),
  ];
}

function showClient(client) {
  const { host, program, user, pids, call, key, is_prefix } = client;
  const processes = pids.length > 0 && `, ${pids.length === 1 ? "process" : "processes"} ${pids.join(", ")}`;
  const origin = h("small", { class: "quiet" }, host, processes, user && [", user ", h("bdi", {}, user)]);
  const cells = [
    count(client.requests_per_s),
    ...[client.received_bytes_per_s, client.sent_bytes_per_s].map(size),
    ...[client.connections, client.watches].map(count),
    call ? [call, key.length > 0 && [" ", name(key), is_prefix && "*"]] : "–",
  ];
  return h(
    "tr",
    { key: JSON.stringify([host, program, user]) },
    h("th", { scope: "row" }, h("bdi", {}, program), origin),
    cells.map((cell) => h("td", {}, cell)),
  );
}
