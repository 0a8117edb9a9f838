// What a lab adds to the console: controls for cables and processes, and a key to write and watch.
// It is served beside the files of the console.

import { duration, h } from "./dom.js";
import { heading, label, pill } from "./views.js";

/** @import { Child } from "./dom.js" */
/** @import { Link, Member, Model, Region } from "./model.js" */
/** @typedef {{from: string, to: string, state: string}} Cable */

/** @type {(text: string, action: string, request: object, more?: object) => Child} */
const button = (text, action, request, more) =>
  h("button", { "data-action": action, "data-request": JSON.stringify(request), ...more }, text);

/** @type {(cable: Cable) => boolean} */
const isUp = (cable) => cable.state === "up";

/** @type {(text: string, cables: Cable[], up: boolean, more?: object) => Child} */
const cableButton = (text, cables, up, more) =>
  button(text, "cables", { links: cables.map(({ from, to }) => [from, to]), up }, more);

/** @type {(region: Region, model: Model) => Child} */
export function ofRegion({ name }, { lab }) {
  const cables = lab.cables.filter(({ from, to }) => from === name || to === name);
  const processes = lab.regions.find((region) => region.name === name).processes.map(({ name: process, runs }) => {
    const [verb, short] = [runs ? "Kill" : "Start", process.slice(name.length + 1) || "node"];
    return button(`${verb} ${short}`, "process", { name: process, runs: !runs }, { title: `${verb} ${process}`, class: !runs && "bad" });
  });
  const isCut = !cables.some(isUp);
  return h("div.processes", {}, processes,
    cables.length > 0 && cableButton(isCut ? "Reconnect" : "Cut off", cables, isCut, { class: isCut && "bad" }));
}

/** @type {(link: Link, model: Model) => Child} */
export function ofLink({ from, to }, { lab }) {
  const cable = lab.cables.find((cable) => cable.from === from && cable.to === to);
  return cable && cableButton(isUp(cable) ? "Cut" : "Heal", [cable], !isUp(cable), { title: `${from} → ${to}` });
}

/** @type {(model: Model) => Child} */
export const ofLinks = ({ lab }) => cableButton("Heal all", lab.cables, true, { disabled: lab.cables.every(isUp) });

/** @type {(node: Member, model: Model) => string | undefined} */
export const nameOf = (node, { lab }) => lab.regions.find(({ names }) => names[node.addr])?.names[node.addr];

/** @type {(model: Model) => Child} */
export function panel({ regions, lab: { write } }) {
  const copies = regions.map((region) => {
    const copy = write?.copies.find((copy) => copy.region === region.name);
    let state = h("small", {}, "Nothing written yet");
    if (copy?.error) state = h("small.bad", {}, copy.error);
    else if (write?.region === region.name) state = pill("good", "written here");
    else if (copy?.arrived_seconds != null) state = pill("good", `arrived after ${duration(copy.arrived_seconds)}`);
    else if (copy) state = pill("warn", `missing for ${duration(write.age_seconds)}`);
    return h("div.copy", { "data-copy": region.name },
      h("div.row", {}, h("h3", {}, label(region)), button("Write here", "write", { region: region.name })),
      h("code", { title: copy?.value }, copy?.value ?? "–"), h("div", {}, state));
  });
  return [
    heading("Write a key", "and watch it arrive in the other regions"),
    h("div.write", {},
      h("div", {},
        h("label", {}, "Key", h("input", { id: "key", value: "hello" })),
        h("label", {}, "Value", h("input", { id: "value", placeholder: "the region and the time" }))),
      copies),
  ];
}

/** @type {Record<string, (data: DOMStringMap, ask: (path: string, body: object) => Promise<void>) => Promise<void>>} */
export const actions = {
  cables: ({ request }, ask) => ask("cables", JSON.parse(request)),
  process: ({ request }, ask) => ask("process", JSON.parse(request)),
  write({ request }, ask) {
    const { region } = JSON.parse(request);
    const [key, value] = ["key", "value"].map((id) => document.getElementById(id).value);
    return ask("write", { region, key, value: value || `${region} at ${new Date().toISOString().slice(11, 23)}` });
  },
};
