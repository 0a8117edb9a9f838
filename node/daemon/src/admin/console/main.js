// Polls the node or the lab, keeps the log-in, and draws the page.

import { h, show } from "./dom.js";
import { findings, headline } from "./findings.js";
import { build } from "./model.js";
import { plot } from "./plots.js";
import * as views from "./views.js";

/** The pauses between requests, in milliseconds. Large keys take a scan. */
const PAUSE_MS = { overview: 1000, hot: 2000, conflicts: 2000, slow: 2000, large: 15000 };
/** How long an answer may take, in milliseconds. After that the page says that its figures are old. */
const PATIENCE_MS = 4000;

const dialog = document.querySelector("dialog");

/** @type {import("./model.js").Model | undefined} */
let model;
/** @type {Date | undefined} When the model arrived. */
let updated;
/** @type {(Error & {status?: number}) | undefined} Why the latest request for a model failed. */
let failure;
/** @type {{user: string, header: string} | undefined} */
let login;
/** @type {Record<string, views.KeyList>} */
let lists = {};
/** @type {(views.Controls & {panel: Function, actions: Record<string, Function>}) | undefined} */
let lab;
/** @type {string | undefined} Why the latest action failed. */
let complaint;

/** Requests a path below `console/`; with a body, as a POST.
 * @type {(path: string, body?: object, as?: typeof login) => Promise<any>} */
async function ask(path, body, as = login) {
  const response = await fetch(`console/${path}`, {
    method: body ? "POST" : "GET",
    body: JSON.stringify(body),
    headers: { "X-Requested-With": "console", "Content-Type": "application/json", ...(as && { Authorization: as.header }) },
    signal: AbortSignal.timeout(PATIENCE_MS),
  }).catch(({ name }) => {
    throw new Error(name === "TimeoutError" ? "The node takes too long to answer." : "The node cannot be reached.");
  });
  if (response.ok) return response.json();
  // The password has changed. Repeating the old one would fill ACL LOG.
  if (response.status === 401 && as && as === login) changeLogin();
  const { error = `status ${response.status}` } = await response.json().catch(() => ({}));
  throw Object.assign(new Error(error), { status: response.status });
}

const isLocked = () => !login && !lab;
const isRefused = () => [401, 403].includes(failure?.status);

async function loadOverview() {
  try {
    const answer = await ask("overview");
    if (answer.lab) lab ??= await import("./lab.js");
    [model, updated, failure] = [build(answer, model), new Date(), undefined];
  } catch (error) {
    failure = error;
    if (isRefused()) model = undefined;
  }
  draw();
  plot(failure ? undefined : model);
}

/** @type {(name: string) => Promise<void>} */
async function loadList(name) {
  // A log-out replaces the lists, so that a late answer is dropped.
  const target = lists;
  if (isLocked()) return;
  target[name] = await ask(`keys/${name}`).catch((error) => ({ error: error.message }));
  draw();
}

/** @type {() => [import("./model.js").Tone, string, string]} */
function news() {
  if (isRefused()) return ["unknown", "Log in to see this region", failure.status === 403 ? failure.message : ""];
  if (!failure) {
    const { tone, title, detail } = headline(model);
    return [tone, title, detail];
  }
  return ["bad", "No answer", model ? `The figures below are from ${updated.toLocaleTimeString("en-GB")}.` : failure.message];
}

function draw() {
  const [tone, title, detail] = news();
  const own = model?.regions.find((region) => region.overview)?.overview;
  const place = lab ? "lab" : own?.name;
  document.title = place ? `${place} · Meridian` : "Meridian";
  show("bar", [
    h("span.place", {}, place), h("small", {}, own?.version),
    failure ? !isRefused() && views.pill("bad", "stale") : views.pill("good", "live"),
    !lab && h("button", { "data-action": login ? "logout" : "login" }, login ? `Log out ${login.user}` : "Log in"),
  ]);
  show("headline", [h(`h1.${tone}`, {}, title), h("p.dim", { "aria-hidden": !failure && "true" }, detail), complaint && h("p.toast", {}, complaint)]);
  Object.assign(document.querySelector("main"), { hidden: !model, className: failure ? "stale" : "" });
  show("keys", model && views.keys(model, lists, isLocked()));
  if (!model) return;
  show("findings", views.findings(findings(model).slice(1)));
  show("regions", views.regions(model, lab));
  show("links", views.links(model, lab));
  show("homes", views.homes(model));
  show("lab", lab?.panel(model));
  show("shards", views.shards(model, lab));
  show("prefixes", views.prefixes(model));
  show("events", views.events(model));
}

/** @type {(next: typeof login) => void} */
function changeLogin(next) {
  [login, lists] = [next, {}];
  dialog.close();
  dialog.querySelector("form").reset();
  dialog.querySelector("output").value = "";
  draw();
  Object.keys(views.KEY_LISTS).forEach(loadList);
}

dialog.addEventListener("submit", async (event) => {
  event.preventDefault();
  const { user, password } = Object.fromEntries(new FormData(event.target));
  const next = { user, header: `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)))}` };
  // A user who may not list keys gets 403, and may still see the rest.
  const refusal = await ask("keys/hot", undefined, next).then(() => null, (error) => error.status !== 403 && error);
  if (refusal) dialog.querySelector("output").value = refusal.status === 401 ? "Wrong user or password." : refusal.message;
  else changeLogin(next);
});

document.addEventListener("click", async (event) => {
  const data = event.target.closest("[data-action]")?.dataset;
  if (!data) return;
  const actions = { login: () => dialog.showModal(), cancel: () => dialog.close(), logout: () => changeLogin(), ...lab?.actions };
  complaint = await Promise.resolve(actions[data.action](data, ask)).then(() => undefined, (error) => error.message);
  draw();
});

/** Repeats a request for as long as the page is open. A hidden page asks nothing.
 * @type {(name: string, load: (name: string) => Promise<void>) => Promise<void>} */
async function poll(name, load) {
  for (;;) {
    if (!document.hidden) await load(name);
    else if (name === "overview") plot();
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS[name]));
  }
}

await loadOverview();
Object.keys(views.KEY_LISTS).forEach((name) => poll(name, loadList));
setTimeout(poll, PAUSE_MS.overview, "overview", loadOverview);
