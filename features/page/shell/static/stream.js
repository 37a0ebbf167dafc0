// The connection to the server: the session, and one stream of server-sent events, which is reopened for each view.
// It is read with fetch, because EventSource can neither send a token nor tell why a request was refused.

const RETRY_MS = 1000;
const SILENCE_MS = 10000; // the server sends its clock every second

// -- the session

const SESSION = "session~";

/** The sessions that a later sign-in has replaced, and whose end no master has confirmed yet. */
const replacedSessions = () => localStorage.getItem("replaced")?.split(" ") ?? [];
const setReplaced = (sessions) => (sessions.length ? localStorage.setItem("replaced", sessions.join(" ")) : localStorage.removeItem("replaced"));
export const hasToken = () => Boolean(localStorage.getItem("token"));
const hasSession = () => localStorage.getItem("token")?.startsWith(SESSION);

function keepToken(token) {
  const before = localStorage.getItem("token");
  if (hasSession() && before !== token) setReplaced([...replacedSessions(), before]);
  localStorage.setItem("token", token);
}

// `mesos-actor page` prints an address with a token. Storage is per port, and keeps the token out of shared links.
const given = new URLSearchParams(location.search).get("token");
if (given) {
  keepToken(given);
  history.replaceState(null, "", location.pathname + location.hash);
}

const SIGN_IN = "You are not signed in, or your session has ended. For a link, run: mesos-actor page --link";
const LINK = "#link="; // browsers do not send this part of an address, so it is in no proxy's log
const SETTLE_MS = 10000; // a busy gateway may hear of a new session only after the leader has confirmed it
let signedInAt = -Infinity;
/** Why this page sends no more requests. Without a session, each would open the browser's dialog for a password. */
let signedOut = "";

export const randomDigits = () => Array.from(crypto.getRandomValues(new Uint8Array(32)), (byte) => byte.toString(16).padStart(2, "0")).join("");

/** The words of the page's own server for a failure; "" for those of a proxy, which are a page of HTML. */
const reasonOf = async (response) => (response.headers.get("Content-Type")?.startsWith("text/plain") ? response.text() : "");

/** Exchange the link in the address for a session. Resolves to the reason if that fails, and otherwise to "". */
async function signIn() {
  if (!location.hash.startsWith(LINK)) return "";
  const link = location.hash.slice(LINK.length);
  history.replaceState(null, "", location.pathname);
  const session = SESSION + randomDigits();
  const response = await fetch("session", { method: "POST", headers: { "Page-Link": link, "Page-Session": session } }).catch(() => null);
  if (response?.ok) {
    keepToken(session);
    signedInAt = performance.now();
    return "";
  }

  const reason = (response && (await reasonOf(response))) || "The page's server has not answered; open the link again.";
  if (!hasToken()) signedOut = reason;
  return reason;
}
export const linkRefusal = signIn();

/** Have the masters end a session. Resolves to whether it has ended. */
async function endSession(session) {
  const response = await send("sign-out", {}, null, "{}", session).catch(() => null);
  const isEnded = [200, 401].includes(response?.status);
  if (isEnded) setReplaced(replacedSessions().filter((other) => other !== session));
  return isEnded;
}
linkRefusal.then(() => replacedSessions().forEach(endSession));

// A link that is pasted into an open page loads nothing by itself.
addEventListener("hashchange", (event) => {
  if (!location.hash.startsWith(LINK)) return;
  event.stopImmediatePropagation();
  location.reload();
});
// Another tab has signed out, or has found the session ended.
addEventListener("storage", ({ key, newValue }) => {
  if (key === "token" && !newValue) signedOut ||= SIGN_IN;
});

/** Forget the token, and have the masters end all of this browser's sessions. Resolves to what to tell the user. */
export async function signOut() {
  const endings = [...replacedSessions(), ...(hasSession() ? [localStorage.getItem("token")] : [])].map(endSession);
  localStorage.removeItem("token");
  setReplaced([]);
  if (!endings.length) return (signedOut = "You are signed out. To sign in again, open the address that `mesos-actor page` printed.");

  signedOut = "Signing out …";
  const isEnded = (await Promise.all(endings)).every(Boolean);
  const outcome = isEnded ? "You are signed out." : "This browser has forgotten your session, but no master has confirmed its end. It expires within 12 hours.";
  return (signedOut = `${outcome} For a new link, run: mesos-actor page --link`);
}

// -- the server, which is another master once the page's own has failed: see features/page/failover.py

let server = location.origin;
let origins = [];
let leaving = new AbortController();

/** Whether a session lets this page ask other masters. A browser keeps a password for one master only. */
const canMove = () => hasSession() && origins.length > 1 && origins.includes(location.origin);
export const otherMasters = () => origins.filter((origin) => origin !== location.origin);

function moveOn() {
  server = origins[(origins.indexOf(server) + 1) % origins.length];
  leaving.abort(); // a host that is down leaves requests unanswered for minutes
  leaving = new AbortController();
}

function send(path, params, signal, body, token = localStorage.getItem("token")) {
  // The base drops a name and password in the address, which fetch refuses.
  const url = new URL(`${path}?${new URLSearchParams(params)}`, server + location.pathname);
  const headers = { ...(token && { Authorization: `Bearer ${token}` }), ...(body && { "Content-Type": "application/json" }) };
  return fetch(url, { signal: AbortSignal.any([leaving.signal, signal].filter(Boolean)), headers, body, method: body ? "POST" : "GET" });
}

async function request(...what) {
  await linkRefusal;
  if (signedOut) throw new Error(signedOut);
  return send(...what);
}

/**
 * Send an action, which takes effect once for each `key`. Resolves to the `text` that the same command would print, to
 * whether the action `isDone`, and to whether that answer `isFinal`.
 */
export async function act(action, key) {
  if (signedOut) return { text: signedOut, isDone: false, isFinal: true };
  const response = await request("action", { key }, null, JSON.stringify(action)).catch(() => null);
  const text = response && (await reasonOf(response).catch(() => ""));
  if (!text) return { text: "The page's server has not answered; whether the request was carried out is not known", isDone: false, isFinal: false };
  return { text, isDone: response.ok, isFinal: response.status < 500 };
}

/** The JSON of `view` or `read`. Rejects if the server does not answer with it. */
export async function ask(path, params, signal) {
  const response = await request(path, params, signal);
  if (!response.ok) throw new Error((await reasonOf(response)) || "The page's server has not answered.");
  return response.json();
}

// -- the stream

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
 * `on` gets each event, and also ("open"), ("closed", the server's reason or "") and ("denied", the reason).
 */
export function follow(params, on) {
  let stopped = false;
  let attempt, silence;
  const heard = () => {
    clearTimeout(silence);
    silence = setTimeout(() => attempt.abort(), SILENCE_MS);
  };
  /** Resolves to the event that says how the stream has ended. */
  async function read() {
    attempt = new AbortController();
    const refusal = await linkRefusal;
    if (signedOut) return ["denied", signedOut];
    heard();
    const token = localStorage.getItem("token");
    const response = await request("stream", params(), attempt.signal);
    if (response.status === 401) {
      if (performance.now() - signedInAt < SETTLE_MS) return ["closed", "Signing in …"];
      if (localStorage.getItem("token") !== token) return ["closed", ""]; // another tab has signed in meanwhile
      localStorage.removeItem("token");
      return ["denied", (signedOut ||= refusal || SIGN_IN)];
    }
    if (!response.ok) return [response.status === 403 ? "denied" : "closed", await reasonOf(response)];
    signedInAt = -Infinity;
    on("open");
    for await (const [name, data] of events(response, heard)) {
      if (stopped || signedOut) break;
      if (name === "origins") origins = data;
      else on(name, data);
    }
    return signedOut ? ["denied", signedOut] : ["closed", ""];
  }
  (async () => {
    while (!stopped) {
      const [name, reason] = await read().catch((error) => {
        // A broken connection is a TypeError too, and the page shows it.
        if (!(error instanceof TypeError) && error.name !== "AbortError") reportError(error);
        return ["closed", ""];
      });
      attempt.abort();
      if (stopped) return;
      on(name, reason);
      if (name === "denied" && signedOut) return;
      if (canMove()) moveOn();
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  })();
  return () => {
    stopped = true;
    clearTimeout(silence);
    attempt.abort();
  };
}
