// What is wrong, the most important first. Each finding names the alerts of meridian.rules.yml that the same fault raises.

import { duration, plural } from "./dom.js";
import { LAG_MAX, greatest, isWell, primaries } from "./model.js";

/** @import { Model, Tone } from "./model.js" */
/** @typedef {{tone: Tone, title: string, detail: string, alerts: string[]}} Finding */

/** @type {(tone: Tone, title: string, detail?: string, ...alerts: string[]) => Finding} */
const finding = (tone, title, detail = "", ...alerts) => ({ tone, title, detail, alerts });

/** @type {(model: Model) => Finding[]} */
export function findings(model) {
  const all = [outages, cuts, homes, ofNodes, ofClusters, ofLinks].flatMap((find) => [...find(model)]);
  return all.sort((a, b) => (b.tone === "bad") - (a.tone === "bad"));
}

/** Returns the first finding, or that there is none.
 * @type {(model: Model) => Finding} */
export function headline(model) {
  const { regions, links } = model;
  const title = links.length ? `All ${regions.length} regions are current` : `${regions[0].name} is serving`;
  return findings(model)[0] ?? finding("good", title, lagOf(model));
}

/** @type {(model: Model) => string} */
function lagOf({ links }) {
  const worst = greatest(links.map((link) => link.lag).filter(Number.isFinite));
  return Number.isNaN(worst) ? "" : `The greatest known lag is ${duration(worst)}.`;
}

/** @type {(model: Model) => Iterable<Finding>} */
function* outages({ regions }) {
  for (const { name, state, overview } of regions) {
    if (state === "no answer") {
      yield finding("bad", `${name} does not answer`, "None of its nodes can be reached.", "MeridianRegionDown", "MeridianNodeDown");
    } else if (state === "unavailable") {
      const reason = `Reason: ${overview.unavailable}.`;
      yield finding("bad", `${name} is unavailable`, reason, "MeridianSlotsWithoutPrimary", "MeridianPrimaryWithoutLease");
    }
    if (overview?.peers.length && primaries(overview).some((node) => node.figures?.status.cluster?.gateways.length === 0)) {
      yield finding("bad", `A primary of ${name} has no gateway`, "Its writes reach no other region.", "MeridianNoGateway");
    }
  }
}

/** @type {(model: Model) => Iterable<Finding>} */
function* cuts(model) {
  const down = model.links.filter((link) => link.tone === "bad");
  if (!down.length) return;
  const hub = model.regions.find(({ name }) => down.every(({ from, to }) => name === from || name === to))?.name;
  const others = [...new Set(down.map(({ from, to }) => (from === hub ? to : from)))];
  const title = hub ? `${hub} has lost contact with ${new Intl.ListFormat("en").format(others)}` : `${down.length} links are down`;
  yield finding("bad", title, `Writes follow when the links return. ${lagOf(model)}`, "MeridianLinkDown", "MeridianReplicationLagHigh");
}

/** @type {(model: Model) => Iterable<Finding>} */
function* homes({ homes }) {
  for (const [region, rule] of new Map(homes.filter((rule) => rule.problem).map((rule) => [rule.region, rule]))) {
    const [tone, verb] = rule.state === "moving" ? ["warn", "delays"] : ["bad", "refuses"];
    const alert = rule.state === "disputed" ? "MeridianHomesDisagree" : "MeridianHomeUnavailable";
    yield finding(tone, `${region} ${verb} writes of keys with a home`, `Reason: ${rule.problem}.`, alert);
  }
}

/** @type {(model: Model) => Iterable<Finding>} */
function* ofNodes({ regions }) {
  for (const { name, nodes = [] } of regions) {
    for (const node of nodes) {
      const who = nodes.length > 1 ? `${node.addr} in ${name}` : name;
      if (!node.figures) yield finding(node.failed ? "bad" : "warn", `${who} does not answer`, "", "MeridianNodeDown");
      else if (!isWell(node)) yield finding("warn", `${who} is not ready`, `Reason: ${node.not_ready}.`);
      for (const { alert, is_critical: isCritical, text } of node.figures?.findings ?? []) {
        yield finding(isCritical ? "bad" : "warn", `${who} ${text}`, "", alert);
      }
    }
  }
}

/** @type {(model: Model) => Iterable<Finding>} */
function* ofClusters({ regions }) {
  for (const { name, overview, nodes } of regions.filter((region) => region.overview)) {
    const states = (members) => members.map((node) => node.figures?.status.cluster).filter(Boolean);
    const [leading, all] = [states(primaries(overview)), states(nodes)];
    for (const gateway of overview.gateways?.filter((gateway) => gateway.lost_seconds != null) ?? []) {
      yield finding("warn", `${gateway.name} of ${name} has failed`, "", "MeridianGatewayLost", "MeridianNodeDown");
    }
    const replicas = leading.flatMap((state) => state.replicas);
    const offline = replicas.filter((replica) => !replica.online).length;
    if (offline) yield finding("warn", `${name} does not feed ${plural(offline, "replica")}`, "", "MeridianReplicaDown");
    const lag = greatest(replicas.filter((replica) => replica.online).map((replica) => replica.lag_seconds));
    if (lag > 10) yield finding("warn", `A replica of ${name} is ${duration(lag)} behind`, "", "MeridianReplicaLagHigh");
    if (new Set(all.map((state) => state.epoch)).size > 1) {
      yield finding("warn", `The nodes of ${name} have different maps`, "That is normal for a moment.", "MeridianClusterMapsDisagree");
    }
    for (const risk of new Set(all.flatMap((state) => state.zone_risks ?? []))) {
      yield finding("warn", `${name} would not outlast a zone`, risk, "MeridianZoneRisk");
    }
  }
}

/** @type {(model: Model) => Iterable<Finding>} */
function* ofLinks(model) {
  const { links, regions } = model;
  // Regions differ after these, and are meant to.
  const isLossy = regions.flatMap((region) => region.nodes ?? []).some(({ figures }) => figures?.evicted || figures?.status.forgotten_early);
  for (const { from, to, state, clockOffset, slotsDiffering } of links) {
    if (state === "full") yield finding("bad", `${to} has no room for the writes of ${from}`, "They wait, and nothing is lost.", "MeridianRegionFull");
    if (state === "paused") yield finding("warn", `The link from ${from} to ${to} is paused`, "", "MeridianLinkPaused");
    if (clockOffset > 0.25) {
      const title = `The clocks of ${from} and ${to} differ by ${duration(clockOffset)}`;
      yield finding(clockOffset > 0.5 ? "bad" : "warn", title, "", "MeridianClockSkew");
    }
    if (slotsDiffering > 0 && !isLossy) {
      yield finding("warn", `${to} differs from ${from} in ${plural(slotsDiffering, "slot")}`, "", "MeridianRegionsDiffer");
    }
  }
  for (const [tone, words] of [["warn", "not current"], ["unknown", "in an unknown state"]]) {
    const marked = links.filter((link) => link.tone === tone);
    const alerts = [
      marked.some((link) => link.lag > LAG_MAX) && "MeridianReplicationLagHigh",
      marked.some((link) => link.state === "no direct link") && "MeridianLinkDown",
    ];
    const title = `${marked.length} of ${links.length} links ${marked.length === 1 ? "is" : "are"} ${words}`;
    const isFarBehind = marked.some((link) => link.lag > 30 && link.state !== "paused");
    if (marked.length) yield finding(isFarBehind ? "bad" : "warn", title, lagOf(model), ...alerts.filter(Boolean));
  }
}
