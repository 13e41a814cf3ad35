// Sends requests to the node, always with a timeout. `page.py` lists the requests.

const READ_MS = 4000;
const CHANGE_MS = 10_000;

// A failed request. status: the HTTP status, or 0 if there was no response.
class NoAnswer extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

// signal: aborts the request early. Both functions throw NoAnswer.
export function ask(path, signal) {
  return answered(path, {}, READ_MS, signal);
}

export function send(path, what) {
  const request = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(what) };
  return answered(path, request, CHANGE_MS);
}

async function answered(path, request, limitMs, signal = null) {
  const limit = AbortSignal.timeout(limitMs);
  try {
    const answer = await fetch(`page/${path}`, {
      ...request,
      signal: signal ? AbortSignal.any([signal, limit]) : limit,
    });
    if (answer.ok) return await answer.json();
    throw new NoAnswer(
      answer.status,
      (await answer.text()).trim() || `The node answers with the status ${answer.status}`,
    );
  } catch (error) {
    if (error instanceof NoAnswer) throw error;
    if (limit.aborted) throw new NoAnswer(0, `The node has not answered for ${limitMs / 1000} s`);
    throw new NoAnswer(0, "The node cannot be reached: it has stopped, or the network is down");
  }
}
