// The connection to the server: one stream of server-sent events, which is reopened for each view.
// It is read with fetch, because EventSource can neither send a token nor tell why a request was refused.

const RETRY_MS = 1000;
const SILENCE_MS = 10000; // the server sends its clock every second

// `mesos-actor page` prints an address with a token. Storage is per port, and keeps the token out of shared links.
const given = new URLSearchParams(location.search).get("token");
if (given) {
  localStorage.setItem("token", given);
  history.replaceState(null, "", location.pathname + location.hash);
}

const SIGN_IN = "You are not signed in, or your session has ended. For a link, run: mesos-actor page --link";
const LINK = "#link="; // browsers do not send this part of an address, so it is in no proxy's log
const SETTLE_MS = 10000; // a busy gateway may hear of a new session only after the leader has confirmed it
let signedInAt = -Infinity;

/** Exchange the link in the address for a session. Resolves to the reason if that fails, and otherwise to "". */
async function signIn() {
  if (!location.hash.startsWith(LINK)) return "";
  const link = location.hash.slice(LINK.length);
  history.replaceState(null, "", location.pathname);
  const digits = Array.from(crypto.getRandomValues(new Uint8Array(32)), (byte) => byte.toString(16).padStart(2, "0"));
  const session = `session~${digits.join("")}`;
  try {
    const response = await fetch("session", { method: "POST", headers: { "Page-Link": link, "Page-Session": session } });
    if (!response.ok) return (await response.text()) || SIGN_IN;
  } catch {
    return "The page's server has not answered; open the link again.";
  }
  localStorage.setItem("token", session);
  signedInAt = performance.now();
  return "";
}
const linkRefusal = signIn();
// A link that is pasted into an open page loads nothing by itself.
addEventListener("hashchange", (event) => {
  if (!location.hash.startsWith(LINK)) return;
  event.stopImmediatePropagation();
  location.reload();
});

async function request(path, params, signal, body) {
  await linkRefusal;
  const token = localStorage.getItem("token");
  // The base drops a name and password in the address, which fetch refuses.
  const url = new URL(`${path}?${new URLSearchParams(params)}`, location.origin + location.pathname);
  const headers = { ...(token && { Authorization: `Bearer ${token}` }), ...(body && { "Content-Type": "application/json" }) };
  return fetch(url, { signal, headers, body, method: body ? "POST" : "GET" });
}

/** Send an action. Resolves to "" if the leader has accepted it, and otherwise to the reason. */
export async function act(action) {
  try {
    const response = await request("action", {}, null, JSON.stringify(action));
    return response.ok ? "" : (await response.text()) || `The server answered with status ${response.status}`;
  } catch {
    return "The page's server has not answered; whether the request was carried out is not known";
  }
}

/** The JSON of `view` or `read`. Rejects if the server does not answer with it. */
export async function ask(path, params, signal) {
  const response = await request(path, params, signal);
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

async function* events(response, heard) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
    heard();
    rest += piece.value;
    if (!piece.value.includes("\n")) continue;
    const frames = rest.split("\n\n");
    rest = frames.pop();
    for (const frame of frames) {
      const end = frame.indexOf("\n");
      yield [frame.slice("event: ".length, end), JSON.parse(frame.slice(end + "\ndata: ".length))];
    }
  }
}

/**
 * Follow a view until the returned function is called, and reconnect after failures. `params()` gives the query.
 * `on` gets each event, and also ("open") and ("closed", the server's reason or "").
 */
export function follow(params, on) {
  let stopped = false;
  let isSignedOut = false; // asking again would open the dialog for a password every second
  let attempt, silence;
  const heard = () => {
    clearTimeout(silence);
    silence = setTimeout(() => attempt.abort(), SILENCE_MS);
  };
  async function read() {
    attempt = new AbortController();
    const refusal = await linkRefusal;
    isSignedOut = Boolean(refusal) && !localStorage.getItem("token");
    if (isSignedOut) return refusal;
    heard();
    const token = localStorage.getItem("token");
    const response = await request("stream", params(), attempt.signal);
    if (response.status === 401) {
      isSignedOut = performance.now() - signedInAt > SETTLE_MS;
      if (isSignedOut && localStorage.getItem("token") === token) localStorage.removeItem("token");
      return isSignedOut ? refusal || SIGN_IN : "Signing in …";
    }
    if (!response.ok) return (await response.text()) || `The server answered with status ${response.status}.`;
    signedInAt = -Infinity;
    on("open");
    for await (const [name, data] of events(response, heard)) if (!stopped) on(name, data);
    return "";
  }
  (async () => {
    while (!stopped) {
      const reason = await read().catch((error) => {
        // A broken connection is a TypeError too, and the page shows it.
        if (!(error instanceof TypeError) && error.name !== "AbortError") reportError(error);
        return "";
      });
      attempt.abort();
      if (stopped) return;
      on("closed", reason);
      if (isSignedOut) return;
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  })();
  return () => {
    stopped = true;
    clearTimeout(silence);
    attempt.abort();
  };
}
