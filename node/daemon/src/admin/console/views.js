// The parts of the page, as functions of the model.

import { bytes, count, duration, h, percent, plural } from "./dom.js";
import { greatest, isWell } from "./model.js";

/** @import { Child } from "./dom.js" */
/** @import { Link, Member, Model, Region, Shard, Tone } from "./model.js" */
/**
 * @typedef {object} Controls What a lab adds to the page.
 * @property {(region: Region, model: Model) => Child} ofRegion
 * @property {(link: Link, model: Model) => Child} ofLink
 * @property {(model: Model) => Child} ofLinks
 * @property {(node: Member, model: Model) => string | undefined} nameOf
 */
/** @typedef {{entries?: Record<string, any>[], silent_nodes?: number, error?: string}} KeyList */

const SLOTS = 16384;
/** How many findings and events are shown. */
const ROWS_MAX = 12;

/** @type {(ms: number) => string} */
const time = (ms) => new Date(ms).toLocaleTimeString("en-GB");

/** @type {(tone: Tone, text: string) => Child} */
export const pill = (tone, text) => h(`span.pill.${tone}`, {}, text);

/** @type {(region: Region) => Child} */
export const label = ({ name, color }) => h("span.name", { style: `--color: ${color}` }, name);

/** @type {(title: string, hint: string, ...more: Child[]) => Child} */
export const heading = (title, hint, ...more) => h("div.heading", {}, h("h2", {}, title), h("p.dim", {}, hint), more);

/** @type {(share: number) => Child} */
const meter = (share) => h("span.meter", { style: `--share: ${(100 * Math.min(share, 1)).toFixed(1)}%` });

/** @type {(all: import("./findings.js").Finding[]) => Child} */
export function findings(all) {
  const row = ({ tone, title, detail, alerts }) => h("li", { title: alerts.join(", ") }, h(`span.${tone}`, {}, title), h("span.dim", {}, ` ${detail}`));
  return all.length > 0 && [heading("Also", plural(all.length, "more finding")), h("ul", {}, all.slice(0, ROWS_MAX).map(row))];
}

/** @type {(model: Model) => Child} */
export function prefixes({ regions }) {
  const rows = regions.flatMap((region) => (region.prefixes ?? []).map((prefix) => h("tr", {},
    h("td", {}, label(region)), h("td", {}, h("code", {}, prefix.name)),
    [count(prefix.keys), bytes(prefix.memory), percent(prefix.hitRatio), bytes(prefix.linkBytes), count(prefix.conflicts)].map((text) => h("td", {}, text)))));
  const columns = ["Region", "Prefix", "Keys", "Memory", "Hit ratio", "To other regions", "Conflicts"];
  return rows.length > 0 && [
    heading("Prefixes", "Estimates from samples. The last three columns count since the start of the nodes"),
    h("div.scroll", {}, h("table.nodes.usage", {}, h("tr", {}, columns.map((name) => h("th", { scope: "col" }, name))), rows)),
  ];
}

/** @type {(model: Model) => Child} */
export function events({ regions }) {
  const all = regions.flatMap((region) => (region.nodes ?? []).flatMap((node) => (node.figures?.events ?? []).map((event) => ({ ...event, region, node }))));
  const row = ({ unix_ms: ms, is_warning: isWarning, message, details, region, node }) => h("li", { title: details },
    h("span.dim", {}, time(ms)), label(region), h("small", {}, node.addr), h(isWarning ? "span.warn" : "span", {}, message), h("small.details", {}, details));
  return all.length > 0 && [
    heading("Events", "The latest messages in the logs of the nodes"),
    h("ul", {}, all.sort((a, b) => b.unix_ms - a.unix_ms).slice(0, ROWS_MAX).map(row)),
  ];
}

/** @type {(model: Model, controls?: Controls) => Child} */
export function regions(model, controls) {
  return model.regions.map((region) => {
    const inbound = model.links.find((link) => link.from === region.name && link.isMeasured);
    const outbound = model.links.find((link) => link.to === region.name && Number.isFinite(link.roundTrip));
    const figures = region.overview || model.lab
      ? { "Keys": count(region.keys), "Commands/s": count(region.commands), "Memory": bytes(region.memory) }
      : { "Lag of its writes here": duration(inbound?.lag), "Round trip": duration(outbound?.roundTrip) };
    return h("article.panel.region", { "data-region": region.name },
      h("div.row", {}, h("h2", {}, label(region)), pill(region.tone, region.state)),
      h("dl", {}, Object.entries(figures).map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value)))),
      controls?.ofRegion(region, model));
  });
}

/** @type {(model: Model, controls?: Controls) => Child} */
export function links(model, controls) {
  if (!model.links.length) return null;
  const { regions, links } = model;
  /** @type {(from: Region, to: Region) => Child} */
  const cell = (from, to) => {
    const link = links.find((link) => link.from === from.name && link.to === to.name);
    if (!link) return h("td.self", {});
    return h(`td.${link.tone}`, { "data-link": `${link.from} ${link.to}`, title: link.error },
      h("b", {}, duration(link.lag)), h("small", {}, link.state), controls?.ofLink(link, model));
  };
  const errors = links.filter((link) => link.error).map(({ from, to, tone, error }) =>
    h("li", {}, h(tone === "good" ? "span" : `span.${tone}`, {}, `${from} → ${to}`), h("span.dim", {}, error)));
  return [
    heading("Links", "Lag: the greatest age that a missing write can have", controls?.ofLinks(model)),
    h("div.links", {}, map(model), h("div.scroll", {}, h("table.matrix", {},
      h("tr", {}, h("td.corner", {}, "from ↓ to →"), regions.map((to) => h("th", { scope: "col" }, label(to)))),
      regions.map((from) => h("tr", {}, h("th", { scope: "row" }, label(from)), regions.map((to) => cell(from, to))))))),
    errors.length > 0 && h("div.errors", {}, h("h3", {}, "Last errors"), h("ul", {}, errors)),
  ];
}

/** @type {(model: Model) => Child} */
export function homes({ homes }) {
  const tone = ({ problem, state }) => (!problem ? "good" : state === "moving" ? "warn" : "bad");
  return homes.length > 0 && [
    heading("Homes", "The region that carries out the writes of a prefix. Of many rules, those with a problem are shown first"),
    h("div.scroll", {}, h("table.nodes", {},
      h("tr", {}, ["Seen from", "Prefix", "Database", "Home", "Reads", "State"].map((name) => h("th", { scope: "col" }, name))),
      homes.toSorted((a, b) => Boolean(b.problem) - Boolean(a.problem)).map((rule) => h("tr", { title: rule.problem },
        [rule.region, JSON.stringify(rule.starts_with), `${rule.database ?? "all"}`, rule.home, rule.reads].map((text) => h("td", {}, text)),
        h("td", {}, pill(tone(rule), rule.state)))))),
  ];
}

/** Draws the regions around a globe, with one arc for each link.
 * @type {(model: Model) => Child} */
function map({ regions, links }) {
  const radius = 104;
  const places = new Map(regions.map(({ name }, index) => {
    const angle = 2 * Math.PI * (index / regions.length) - Math.PI / (regions.length === 2 ? 2 : regions.length);
    return [name, [radius * Math.sin(angle), -radius * Math.cos(angle)]];
  }));
  const arcs = links.map(({ from, to, tone }) => {
    const [[x1, y1], [x2, y2]] = [places.get(from), places.get(to)];
    const d = `M${x1} ${y1}Q${(x1 + x2) / 2 + (y2 - y1) / 9} ${(y1 + y2) / 2 - (x2 - x1) / 9} ${x2} ${y2}`;
    return h(`g.arc.${tone}`, {}, h("path.cable", { d }), h("path.flow", { d }));
  });
  const marks = regions.map(({ name, color }) => {
    const [x, y] = places.get(name);
    return h("g.place", { transform: `translate(${x} ${y})`, style: `--color: ${color}` },
      h("circle.halo", { r: 16 }), h("circle", { r: 8 }), h("text", { y: y > 1 ? 32 : -23 }, name));
  });
  const meridians = [1, 0.72, 0.27].map((width) => h("ellipse", { rx: radius * width, ry: radius }));
  const parallels = [-0.5, 0, 0.5].map((y) => `M${-radius * Math.sqrt(1 - y * y)} ${radius * y}h${2 * radius * Math.sqrt(1 - y * y)}`);
  return h("svg.map", { viewBox: `-160 ${regions.length > 3 ? "-142 320 284" : "-112 320 256"}`, "aria-hidden": true },
    h("g.globe", {}, meridians, h("path", { d: parallels.join("") })), arcs, marks);
}

/** @type {(model: Model, controls?: Controls) => Child} */
export function shards(model, controls) {
  const asked = model.regions.filter((region) => region.overview?.shards.length);
  return asked.length > 0 && [
    heading("Shards", `${SLOTS.toLocaleString("en")} slots in each region`),
    asked.map((region) => {
      const { shards } = region.overview;
      const runs = shards.flatMap((shard) => shard.slots.map(([first, last]) => ({ shard, first, last })));
      const columns = ["Shard", "Node", "State", "Keys", "Memory", "Tombstones", "Evicted", "Clients"];
      return h("div.shards", { style: `--color: ${region.color}` },
        h("h3", {}, label(region)),
        h("div.slots", {}, runs.sort((a, b) => a.first - b.first).map(({ shard, first, last }) =>
          h(isWell(shard.nodes[0]) ? "span" : "span.bad", { style: `flex-grow: ${last - first + 1}`, title: `Shard ${shard.id}: ${first}–${last}` },
            h("b", {}, `Shard ${shard.id}`), ` ${first}–${last}`))),
        h("div.scroll", {}, h("table.nodes", {},
          h("tr", {}, columns.map((name) => h("th", { scope: "col" }, name))),
          shards.map((shard) => shard.nodes.map((node) => nodeRow(shard, node, controls?.nameOf(node, model)))),
          region.overview.gateways?.map(gatewayRow))));
    }),
  ];
}

/** @type {(gateway: import("./model.js").Gateway) => Child} */
function gatewayRow({ name, address, lost_seconds: lost }) {
  const state = lost == null ? pill("good", "gateway") : [pill("bad", "lost"), h("small", {}, ` ${duration(lost)} ago`)];
  return h("tr", { "data-gateway": name }, h("td", {}), h("td", {}, name, h("small", {}, ` ${address}`)), h("td", { colspan: 6 }, state));
}

/** @type {(shard: Shard, node: Member, name?: string) => Child} */
function nodeRow(shard, node, name) {
  const { figures } = node;
  const isPrimary = node === shard.nodes[0];
  const replica = shard.nodes[0].figures?.status.cluster?.replicas.find((replica) => replica.node === node.id);
  const slots = shard.slots.reduce((total, [first, last]) => total + last - first + 1, 0);
  const arriving = shard.slots_arriving ? `, ${shard.slots_arriving} arriving` : "";
  let state = pill("good", isPrimary ? "primary" : "replica");
  if (!figures) state = node.failed ? pill("bad", "down") : pill("unknown", "no answer");
  else if (node.not_ready) state = [pill("warn", "not ready"), h("small.reason", {}, node.not_ready)];
  else if (replica) state = [state, h("small", {}, replica.online ? ` ${duration(replica.lag_seconds)} behind` : " offline")];
  const [used, limit] = [figures?.status.used_memory_bytes, figures?.max_memory_bytes];
  return h("tr", {},
    h("td", {}, isPrimary && [h("b", {}, shard.id), h("small", {}, ` ${plural(slots, "slot")}${arriving}`)]),
    h("td", { title: node.id }, name ? [name, h("small", {}, ` ${node.addr}`)] : h("code", {}, node.addr ?? node.id.slice(0, 8)),
      figures?.zone && h("small", {}, ` in ${figures.zone}`)),
    h("td", {}, state),
    h("td", {}, count(figures?.status.keys)),
    h("td", { title: figures && `The process has ${bytes(figures.resident_bytes)}` },
      bytes(used), limit > 0 && [h("small", {}, ` of ${bytes(limit)}`), meter(used / limit)]),
    [figures?.status.tombstones, figures?.evicted, figures?.clients].map((value) => h("td", {}, count(value))));
}

/** @type {Record<string, {title: string, hint: string, none: string, figure: (value: number) => string}>} */
export const KEY_LISTS = {
  hot: { title: "Hot keys", hint: "Requests per second, sampled", none: "No key has 150 requests per second.", figure: count },
  large: { title: "Large keys", hint: "Memory", none: "No key is large.", figure: bytes },
  conflicts: { title: "Conflicts", hint: "The latest", none: "No conflict was found.", figure: time },
  slow: { title: "Slow commands", hint: "The latest", none: "No command was slow.", figure: time },
};

/** @type {(model: Model, lists: Record<string, KeyList>, isLocked: boolean) => Child} */
export function keys({ regions }, lists, isLocked) {
  return Object.entries(KEY_LISTS).map(([name, { title, hint, none, figure }]) => {
    const { entries = [], silent_nodes: silent, error } = lists[name] ?? { error: "Loading…" };
    const most = greatest(entries.map((entry) => entry.figure));
    const items = entries.map(({ key, db, figure: value, region: place, kind, winner, loser, seconds }) => {
      const region = regions.find(({ name }) => name === place) ?? regions.find(({ overview }) => overview);
      return h("li", { style: region && `--color: ${region.color}` },
        h("code", { title: key }, db > 0 && h("small", {}, `db ${db} `), key),
        h("span", {}, place && !kind && h("small", {}, `${place} `), figure(value)),
        kind ? h("small", {}, `${kind}: ${winner} won over ${loser}`) : seconds ? h("small", {}, duration(seconds)) : meter(value / most));
    });
    let content = items.length ? h("ol", {}, items) : h("p.empty", {}, error ?? none);
    if (isLocked) content = h("p.empty", {}, h("button", { "data-action": "login" }, "Log in to see key names"));
    return h("article.panel", { "data-list": name }, heading(title, hint), content,
      silent > 0 && h("small.warn", {}, `${plural(silent, "node")} did not answer.`));
  });
}
