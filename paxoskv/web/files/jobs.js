// Periodic jobs: their schedules and states, and the buttons that manage them.

import { answerTo, showChange } from "./answers.js";
import { confirmed } from "./dialog.js";
import { h } from "./draw.js";
import { ago, bytes, duration, name, pending, process, prose, scheduleInWords } from "./format.js";
import { mayRead, showLoginFirst, showReadOnly } from "./login.js";
import { say } from "./model.js";
import { send } from "./node.js";
import { paged } from "./paging.js";
import { query } from "./place.js";
import { showNone, showScope } from "./scope.js";
import { searchFor } from "./search.js";

const COLORS = { failed: "error", hung: "error", overdue: "error", paused: "warning" };
const DONE = { Pause: "Paused", Resume: "Resumed", Rerun: "It is due again", Forget: "Forgotten" };
const WARNINGS = {
  Rerun: " will run again, even if this period is done.",
  Forget: " will lose its record. A worker that still has it may run it again in this period.",
};
// This job only records the scheduled backups. A timer outside paxoskv starts them, and no button reaches that timer.
const BACKUPS = "paxoskv-backup.keep-days";
const BACKUP_SCHEDULE =
  "The schedule of the backups is in whatever runs `paxoskv backup --keep-days`: the systemd unit " +
  "paxoskv-backup.timer, the Compose service `backup`, a CronJob of Kubernetes, or your crontab.";
const BACKUP_DONE = {
  Pause: "Only the alarm is paused",
  Resume: "The alarm is resumed",
  Rerun: "No backup was started",
  Forget: "Forgotten until the next scheduled backup",
};
const BACKUP_WARNINGS = {
  Pause:
    " will have only its alarm paused: backups are still taken and old ones deleted, but failures are not reported. " +
    BACKUP_SCHEDULE,
  Rerun:
    " only records the backups, so this starts no backup. To take one now, run " +
    `\`paxoskv backup --keep-days DAYS FOLDER\`. ${BACKUP_SCHEDULE}`,
  Forget: ` will lose its record until the next scheduled backup. ${BACKUP_SCHEDULE}`,
};
const question = ({ prefix, text, after }) => `jobs${query({ prefix, text, after })}`;

export const jobsQuestions = (place) => (mayRead() ? [question(place)] : []);

export function showJobs(place) {
  const { data, error } = answerTo(question(place));
  return [
    h("h1", {}, "Jobs"),
    h("p", { class: "quiet" }, "When each periodic job runs, and how it last ended."),
    showScope(place),
    mayRead() ? searchFor(place, "Search the names of jobs") : showLoginFirst(),
    mayRead() && paged(place, "after", data?.next, data ? listed(place, data) : pending(error)),
  ];
}

function listed(place, { jobs, now_s }) {
  if (jobs.length === 0) return showNone("job", place);
  return [
    showReadOnly("You cannot manage these jobs"),
    h("ul", { class: "holders" }, jobs.map((job) => showJob(job, now_s))),
  ];
}

function showJob(job, nowS) {
  const { id, schedule, state, error, next_s, is_paused } = job;
  const line = (...parts) => h("p", { class: "quiet" }, h("bdi", {}, parts));
  const took = (run) => (run === job.attempt ? "" : `, took ${duration(run.duration_s)}`);
  const why = (run) => run.error && [": ", h("bdi", { class: "reason" }, run.error)];
  const showRun = (label, run) =>
    run && line(label, ago(run.started_s, nowS), took(run), ", on ", process(run), why(run));
  const button = (label) => h("button", { type: "button", onclick: () => act(job, label) }, label);
  const mark = h("span", { class: `state ${COLORS[state] ?? ""}` }, state);
  const next = next_s && (next_s > nowS ? `, next run in ${duration(next_s - nowS)}` : [", due ", ago(next_s, nowS)]);
  return h(
    "li",
    { key: `${id} ${schedule}` },
    h("p", { class: "what" }, h("b", {}, name(job.name)), mark, error !== job.last_failure?.error && error && h("bdi", { class: "reason" }, error)),
    line(scheduleInWords(schedule), next || null),
    showRun("This run began ", job.attempt),
    showRun("Last succeeded ", job.last_success),
    showRun("Last failed ", job.last_failure),
    job.may_change && h("div", { class: "actions" }, [is_paused ? "Resume" : "Pause", "Rerun", "Forget"].map(button)),
  );
}

async function act(job, label) {
  const isOfBackups = job.name.join("") === BACKUPS;
  const warning = (isOfBackups ? BACKUP_WARNINGS : WARNINGS)[label];
  const text = [bytes(job.name), prose(warning)];
  if (warning && !(await confirmed({ title: `${label} this job?`, text, yes: label, no: "Cancel" }))) return;
  try {
    await showChange((await send("job", { id: job.id, action: label.toLowerCase(), schedule: job.schedule })).revision);
    say((isOfBackups ? BACKUP_DONE : DONE)[label]);
  } catch (error) {
    say(error.message);
  }
}
