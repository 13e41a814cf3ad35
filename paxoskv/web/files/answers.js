// The node's responses. Each visible question is polled, one request at a time, so its last response is the newest.
// Responses to questions that are no longer shown are dropped.

import { changed } from "./model.js";
import { ask } from "./node.js";

const EVERY_MS = 1000;
const OPEN = ["who", "overview"]; // these need no login
const REST = 10; // the pause as a multiple of a request's time: a page uses at most a tenth of a node
const REST_MS_MAX = 10_000;
const REFUSED_MS = 5000;
const SILENT_S = 3;
const CATCH_UP_MS = 3000;
const SOON_MS = 30;

class Answer {
  data = null; // the latest
  error = null; // why there is no newer one
  dueMs = null; // when the missing response was due
  turn = new AbortController(); // aborts the current request, or the pause after it

  // How long the node has not answered this question, or 0 if the delay is negligible.
  get silentS() {
    const silentS = this.dueMs === null ? 0 : (performance.now() - this.dueMs) / 1000;
    return silentS < SILENT_S ? 0 : silentS;
  }
}

const answers = new Map();
let saved = { revision: 0, untilMs: 0 }; // the last change made here

// Poll these questions from now on, and no others.
export function follow(questions) {
  for (const [question, answer] of answers) {
    if (questions.includes(question)) continue;
    answers.delete(question);
    answer.turn.abort();
  }
  for (const question of questions) {
    if (answers.has(question)) continue;
    answers.set(question, new Answer());
    keepAsking(question, answers.get(question));
  }
}

export function answerTo(question) {
  return answers.get(question) ?? new Answer();
}

// Store a response that came from another request.
export function tell(question, data) {
  hear(answerTo(question), data);
  answerTo(question).turn.abort();
  changed();
}

function askAgain() {
  for (const answer of answers.values()) answer.turn.abort();
}

// The user has changed: discard the responses about keys.
export function forgetAnswers() {
  const questions = [...answers.keys()];
  follow(OPEN);
  follow(questions);
}

// Wait until the responses show a change made on this page. Another node may have applied it first.
export async function showChange(revision) {
  saved = { revision, untilMs: performance.now() + CATCH_UP_MS };
  askAgain();
  while ([...answers].some(([question, answer]) => isBehind(question, answer)))
    await new Promise((resume) => setTimeout(resume, SOON_MS));
}

function isBehind(question, { data }) {
  return !isFixed(question) && data?.revision < saved.revision && performance.now() < saved.untilMs;
}

// Past revisions do not change.
function isFixed(question) {
  return question.includes("revision=");
}

async function keepAsking(question, answer) {
  while (answers.get(question) === answer) {
    const { signal } = (answer.turn = new AbortController());
    const beganMs = performance.now();
    answer.dueMs ??= beganMs;
    try {
      const data = await ask(question + seen(question, answer), signal);
      if (signal.aborted) continue;
      hear(answer, data);
    } catch (error) {
      if (signal.aborted) continue;
      answer.error = error;
      if (isRefused(answer)) Object.assign(answer, { data: null, dueMs: null });
    }
    changed();
    if (isFixed(question) && answer.data) return;
    await rest(isBehind(question, answer) ? SOON_MS : restMs(question, answer, performance.now() - beganMs), signal);
  }
}

function hear(answer, data) {
  answer.data = data.is_same ? { ...answer.data, ...data } : data;
  answer.error = null;
  answer.dueMs = null;
}

// The node has refused the request, or has nothing to return.
function isRefused({ error }) {
  return error?.status >= 400 && error.status < 500;
}

function restMs(question, answer, tookMs) {
  if (isRefused(answer)) return REFUSED_MS;
  if (OPEN.includes(question)) return EVERY_MS; // these take no work, though the overview waits for silent nodes
  return Math.max(EVERY_MS, Math.min(REST * tookMs, REST_MS_MAX));
}

// Let the node skip a response that has not changed.
function seen(question, { data }) {
  return data?.mark ? `${question.includes("?") ? "&" : "?"}${new URLSearchParams({ seen: data.mark })}` : "";
}

function rest(ms, signal) {
  return new Promise((resume) => {
    if (signal.aborted) resume();
    signal.addEventListener("abort", resume);
    if (!document.hidden) setTimeout(resume, ms); // a hidden page asks for nothing
  });
}

document.addEventListener("visibilitychange", () => {
  if (!document.hidden) askAgain();
});
