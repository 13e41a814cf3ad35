// The current user and the login form. The login is a cookie for all nodes, which scripts cannot read.

import { answerTo, forgetAnswers, tell } from "./answers.js";
import { confirmed, closeDialog, inform, openDialog } from "./dialog.js";
import { h } from "./draw.js";
import { adoptDrafts, discard, isSavingAny, unsaved } from "./drafts.js";
import { prose } from "./format.js";
import { changed, model, say } from "./model.js";
import { send } from "./node.js";

const NOBODY = { user: null, starts: [] };
const COOKIE_REMAINS =
  "A copy of its cookie may stay valid until the login expires or your password is changed, " +
  "because the cluster has not confirmed the logout";

export function who() {
  return answerTo("who").data ?? NOBODY;
}

// Whether the page may request keys: a user has logged in, or permissions are not enforced.
export function mayRead() {
  const { user, is_enforced } = who();
  return Boolean(user) || !is_enforced;
}

// If the user has changed, discard everything that was shown to the previous one.
export function noticeUser() {
  const { user } = who();
  if (answerTo("who").data === null || user === model.user) return;
  const hasEnded = model.user && !user && unsaved().length > 0;
  if (model.user === undefined) adoptDrafts(user); // the first answer only names the user who was there all along
  else forgetAnswers();
  model.user = user;
  if (hasEnded) logIn("Your login has ended. Log in again: what you have typed is kept.");
}

function logIn(why = null) {
  const give_up = () => {
    if (!model.dialog?.isBusy) closeDialog(); // nothing stops a login that was sent
  };
  openDialog({ draw: form, give_up, why, complaint: null, isBusy: false });
}

function form(dialog) {
  const submit = async (event) => {
    event.preventDefault();
    if (dialog.isBusy) return;
    Object.assign(dialog, { isBusy: true, complaint: null });
    changed();
    try {
      tell("who", await send("login", Object.fromEntries(new FormData(event.target))));
      model.focus = "#draft :is(input, textarea)"; // a form may have waited for this login
      closeDialog();
    } catch (error) {
      dialog.complaint = error.message;
    }
    dialog.isBusy = false;
    changed();
  };
  return h(
    "form",
    { class: "edit", onsubmit: submit },
    h("h2", {}, "Log in"),
    dialog.why && h("p", {}, dialog.why),
    h(
      "label",
      {},
      "User",
      h("input", {
        name: "user",
        autocomplete: "username",
        autocapitalize: "off",
        spellcheck: "false",
        required: true,
      }),
    ),
    h(
      "label",
      {},
      "Password",
      h("input", { name: "password", type: "password", autocomplete: "current-password", required: true }),
    ),
    h("p", { class: "complaint", role: "alert" }, prose(dialog.complaint)),
    h(
      "p",
      { class: "actions" },
      h("button", { class: "main" }, dialog.isBusy ? "Logging in …" : "Log in"),
      h("button", { type: "button", disabled: dialog.isBusy, onclick: dialog.give_up }, "Cancel"),
    ),
  );
}

async function logOut() {
  const lost = unsaved();
  const text = `What you have typed is not saved (${lost.length} ${lost.length === 1 ? "key" : "keys"}), and will be lost.`;
  if (lost.length && !(await confirmed({ title: "Log out?", text, yes: "Discard and log out", no: "Cancel" }))) return;
  try {
    const told = await send("logout", {});
    lost.forEach(discard);
    tell("who", told);
    if (told.warning) inform("This browser is logged out", prose(`${COOKIE_REMAINS} (${told.warning}).`));
  } catch (error) {
    say(`The logout has failed: ${error.message}`);
  }
}

export function loginButton() {
  const { user, has_users } = who();
  if (!has_users) return null;
  return h(
    "button",
    { id: "who", type: "button", disabled: isSavingAny(), onclick: user ? logOut : () => logIn() },
    user ? ["Log out ", h("bdi", {}, user)] : "Log in",
  );
}

// Why this visitor cannot change any key, and the remedy. Null if the visitor can, or if that is not known yet.
export function showReadOnly(consequence = "This page is read-only") {
  const { user, has_users, may_write } = who();
  if (answerTo("who").data === null || may_write) return null;
  const note = (...text) =>
    h("p", { id: "read-only", key: "read-only", class: "quiet" }, `${consequence}, because `, text);
  if (!has_users)
    return note(
      "changes need a login and the cluster has no users. Create one with ",
      h("code", {}, "paxoskv user add NAME"),
      ", then log in here.",
    );
  if (!user) return note("you are not logged in. Log in to change keys.");
  return note("your roles may not write any key. ", showHowToAllow());
}

export function showHowToAllow() {
  return ["An administrator can change that with ", h("code", {}, "paxoskv role allow ROLE KEY"), "."];
}

export function showLoginFirst() {
  return [
    h("p", {}, "Log in to see this."),
    h("p", {}, h("button", { type: "button", class: "main", onclick: () => logIn() }, "Log in")),
  ];
}
