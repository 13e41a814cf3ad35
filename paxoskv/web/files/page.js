// The main module. The URL decides which requests are sent, and the page is drawn from the model.

import { answerTo, follow } from "./answers.js";
import { clientsQuestions, showClients } from "./clients.js";
import { drawDialog } from "./dialog.js";
import { draw, h } from "./draw.js";
import { add, draftOf, dropUntyped } from "./drafts.js";
import { drawWithFocus, noticeMove } from "./focus.js";
import { prose } from "./format.js";
import { NEW, toText } from "./ids.js";
import { jobsQuestions, showJobs } from "./jobs.js";
import { keysQuestions, showKeys } from "./keys.js";
import { leasesQuestions, showLeases } from "./leases.js";
import { locksQuestions, showLocks } from "./locks.js";
import { loginButton, noticeUser, who } from "./login.js";
import { changed, drawWith, model } from "./model.js";
import { showOverview } from "./overview.js";
import { showTop } from "./paging.js";
import { address, placeIn } from "./place.js";
import { queuesQuestions, showQueues } from "./queues.js";
import { showState, showTrouble, where } from "./state.js";

const SETTLE_MS = 100;
const TICK_MS = 1000;
const NAME_FIELD = "#draft input";
const VIEWS = {
  overview: { title: "Overview", questions: () => [], show: showOverview },
  keys: { title: "Keys", questions: keysQuestions, show: showKeys },
  locks: { title: "Locks", questions: locksQuestions, show: showLocks },
  jobs: { title: "Jobs", questions: jobsQuestions, show: showJobs },
  queues: { title: "Queues", questions: queuesQuestions, show: showQueues },
  leases: { title: "Leases", questions: leasesQuestions, show: showLeases },
  clients: { title: "Clients", questions: clientsQuestions, show: showClients },
};
const part = (id) => document.getElementById(id);

function show() {
  const { place } = model;
  noticeUser();
  if (place.key === NEW && who().may_write && !draftOf(NEW)) add(toText(place.prefix) ?? "");
  ask();
  drawWithFocus(() => drawPage(place));
}

function drawPage(place) {
  const view = VIEWS[place.view];
  document.title = `${view.title} · ${where()} · paxoskv`;
  draw(part("where"), where());
  draw(part("version"), answerTo("overview").data?.version);
  draw(part("state"), showState(), loginButton());
  draw(
    part("views"),
    Object.entries(VIEWS).map(([name, { title }]) =>
      h("a", { href: address({ view: name }), "aria-current": name === place.view && "page" }, title),
    ),
  );
  draw(part("trouble"), showTrouble());
  draw(part("main"), view.show(place));
  draw(part("notice"), prose(model.notice));
  drawDialog();
}

function ask() {
  follow(["who", "overview", ...VIEWS[model.place.view].questions(model.place)]);
}

// The user has followed a link or gone back. The old view stays until the responses arrive, usually at once.
function arrive() {
  const before = model.place;
  model.place = placeIn(location.hash);
  model.search = null;
  dropUntyped(model.place.key);
  noticeMove();
  model.focus = focusAfter(before, model.place);
  if (model.place.view !== before.view || model.place.queue !== before.queue) scrollTo(0, 0);
  showTop(before, model.place);
  ask();
  setTimeout(changed, SETTLE_MS);
}

function focusAfter(before, { key, prefix }) {
  if (key === before.key) return prefix === before.prefix ? null : ".keys a";
  if (key === NEW) return NAME_FIELD;
  return key ? "#entry" : `[data-id="${before.key}"]`;
}

function press(event) {
  const { place } = model;
  const isTyping = event.target.closest("input, textarea, select, dialog");
  if (event.key === "Escape" && place.key && !event.target.closest("form.edit, dialog"))
    location.hash = address({ ...place, key: null, version: null, before: null });
  if (event.key === "/" && !isTyping && part("search")) {
    event.preventDefault();
    part("search").focus();
  }
  const rows = [...document.querySelectorAll(".keys a")];
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  const at = rows.indexOf(event.target);
  if (step && (at >= 0 || event.target === part("search"))) {
    event.preventDefault();
    (rows[at + step] ?? part("search"))?.focus();
  }
}

drawWith(show);
// The warning stays at the top of the window, so the style sheet needs its height to keep other things below it.
new ResizeObserver(([{ target }]) =>
  document.documentElement.style.setProperty("--trouble", `${target.offsetHeight}px`),
).observe(part("trouble"));
addEventListener("hashchange", arrive);
part("skip").addEventListener("click", (event) => {
  event.preventDefault(); // the address names a view
  part("main").focus();
});
document.addEventListener("keydown", press);
setInterval(() => !document.hidden && changed(), TICK_MS); // times advance even if the node is silent
if (model.place.key === NEW) model.focus = NAME_FIELD;
show();
