// Puts a text into the clipboard.

import { say } from "./model.js";

export async function copy(text, done) {
  try {
    if (navigator.clipboard) await navigator.clipboard.writeText(text);
    else copyOldStyle(text); // a remote page without TLS has no clipboard API
    say(done);
  } catch (error) {
    say(`Not copied: ${error.message}`);
  }
}

function copyOldStyle(text) {
  const give = (event) => {
    event.clipboardData.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", give);
  const isDone = document.execCommand("copy");
  document.removeEventListener("copy", give);
  if (!isDone) throw new Error("the browser does not allow it");
}
