// Turns an answer of `console/overview` into what the page shows.
//
// A node describes its own region, and passes on what the other regions have reported. What nobody has measured lately
// is unknown: it is NaN here, and so is every sum that would need it.

/** @typedef {"good" | "warn" | "bad" | "unknown"} Tone */
/**
 * @typedef {object} Member A node of a region.
 * @property {string} id
 * @property {?string} addr
 * @property {boolean} failed
 * @property {?string} not_ready
 * @property {?Record<string, any>} figures Its `/status` and its counters; null if it has not answered.
 */
/** @typedef {{id: number, slots: [number, number][], slots_arriving: number, nodes: Member[]}} Shard */
/** @typedef {{name: string, id: number, report: ?{age_seconds: number, lag_seconds: Record<string, number>}}} Peer */
/** @typedef {{name: string, address: string, lost_seconds: ?number}} Gateway */
/** @typedef {{name: string, id: number, version: string, unavailable: ?string, peers: Peer[], gateways?: Gateway[], shards: Shard[]}} Overview */
/** @typedef {{regions: Overview[], lab?: any}} Answer */
/**
 * @typedef {object} Region
 * @property {string} name
 * @property {string} color
 * @property {Tone} tone
 * @property {string} state
 * @property {Overview} [overview] Missing if the region is known only through its links. So are the figures.
 * @property {Member[]} [nodes]
 * @property {number} [keys]
 * @property {number} [memory]
 * @property {number} [commands] Per second.
 * @property {number} [hitRatio]
 * @property {number} [latency] The time within which 99 % of the commands have ended, in seconds.
 * @property {Prefix[]} [prefixes]
 */
/** @typedef {{name: string, keys: number, memory: number, hitRatio: number, linkBytes: number, conflicts: number}} Prefix */
/**
 * @typedef {object} Link
 * @property {string} from
 * @property {string} to
 * @property {number} lag In seconds.
 * @property {boolean} isMeasured Whether the receiver was asked. Otherwise the lag is from its latest report.
 * @property {number} roundTrip In seconds.
 * @property {number} clockOffset In seconds.
 * @property {number} slotsDiffering
 * @property {string} state
 * @property {Tone} tone
 * @property {string} [error]
 */
/**
 * @typedef {object} Home A rule that names a home, as the primaries of one region see it.
 * @property {string} region That region.
 * @property {string} starts_with
 * @property {?number} database
 * @property {string} home
 * @property {string} reads
 * @property {string} state
 * @property {?string} problem Why its writes wait or are refused.
 */
/** @typedef {{regions: Region[], links: Link[], homes: Home[], lab?: any}} Model */

/** The lag in seconds above which a link is marked. */
export const LAG_MAX = 1;
/** The age in seconds above which a report says nothing about the present. */
const REPORT_AGE_MAX = 3;

const COLORS = ["#4c8df6", "#b07af5", "#14b3bd", "#ee6fb2", "#e08b4a", "#8aab3c", "#7f8ce8", "#a08d7c"];

/** @type {<T>(items: T[], value: (item: T) => number | undefined) => number} */
const sum = (items, value) => items.reduce((total, item) => total + value(item), items.length ? 0 : NaN);

/** @type {(values: (number | null | undefined)[]) => number} */
export const greatest = (values) => (values.length ? Math.max(...values.map((value) => value ?? NaN)) : NaN);

/** @type {(overview?: Overview) => Member[]} */
export const primaries = (overview) => overview?.shards.filter(({ slots }) => slots.length).map(({ nodes }) => nodes[0]) ?? [];

/** @type {(node: Member) => boolean} */
export const isWell = (node) => Boolean(node.figures) && !node.not_ready;

/** @type {(answer: Answer, before?: Model) => Model} */
export function build({ regions: overviews, lab }, before) {
  const named = [...(lab?.regions ?? []), ...overviews.flatMap((overview) => [...overview.peers, overview])];
  const all = [...new Map(named.map((one) => [one.name, one])).values()].sort((a, b) => a.id - b.id);
  const links = all.flatMap((from) => all.filter((to) => to !== from).map((to) => link(from.name, to.name, overviews)));
  const regions = all.map(({ name, id }) => {
    const overview = overviews.find((overview) => overview.name === name);
    const earlier = before?.regions.find((region) => region.name === name);
    const known = overview ? asked(overview, earlier) : lab ? { tone: "bad", state: "no answer" } : heard(name, links);
    return { name, color: COLORS[(id - 1) % COLORS.length], ...known };
  });
  return { regions, links, homes: overviews.flatMap(homes), lab };
}

/** Returns each rule once, with the problem that any primary has with it.
 * @type {(overview: Overview) => Home[]} */
function homes(overview) {
  const rules = primaries(overview).flatMap((node) => node.figures?.status.homes?.rules ?? []);
  rules.sort((a, b) => Boolean(a.problem) - Boolean(b.problem));
  return [...new Map(rules.map((rule) => [`${rule.database} ${rule.starts_with}`, { ...rule, region: overview.name }])).values()];
}

/** @type {(overview: Overview, earlier?: Region) => Partial<Region>} */
function asked(overview, earlier) {
  const nodes = overview.shards.flatMap((shard) => shard.nodes);
  const [tone, state] = overview.unavailable
    ? ["bad", "unavailable"]
    : nodes.every(isWell) ? ["good", "serving"] : ["warn", "degraded"];
  /** @type {(counter: string) => number} */
  const rate = (counter) => sum(nodes.filter((node) => !node.failed), ({ id, figures }) => {
    const old = earlier?.nodes?.find((node) => node.id === id)?.figures;
    const seconds = figures?.status.uptime_seconds - old?.status.uptime_seconds;
    return seconds > 0 && figures[counter] >= old[counter] ? (figures[counter] - old[counter]) / seconds : NaN;
  });
  return {
    overview, nodes, tone, state,
    keys: sum(primaries(overview), (node) => node.figures?.status.keys),
    memory: sum(primaries(overview), (node) => node.figures?.status.used_memory_bytes),
    commands: rate("commands"),
    hitRatio: rate("hits") / (rate("hits") + rate("misses")),
    latency: latency(nodes, earlier?.nodes ?? []),
    prefixes: prefixes(overview, nodes),
  };
}

/** Returns the bound of the 99th percentile of the commands since the earlier answer.
 * @type {(nodes: Member[], earlier: Member[]) => number} */
function latency(nodes, earlier) {
  const calls = new Map();
  for (const { id, figures } of nodes) {
    const old = new Map(earlier.find((node) => node.id === id)?.figures?.durations);
    for (const [bound, count] of figures?.durations ?? []) {
      if (count >= old.get(bound)) calls.set(bound, (calls.get(bound) ?? 0) + count - old.get(bound));
    }
  }
  const all = Math.max(...calls.values());
  return all > 0 ? Math.min(...[...calls].filter(([, count]) => count >= 0.99 * all).map(([bound]) => bound)) : NaN;
}

/** @type {(overview: Overview, nodes: Member[]) => Prefix[]} */
function prefixes(overview, nodes) {
  const names = new Set(nodes.flatMap((node) => Object.keys(node.figures?.prefixes ?? {})));
  return [...names].map((name) => {
    const total = (of, figure) => sum(of, ({ figures }) => (figures?.prefixes ? figures.prefixes[name]?.[figure] ?? 0 : NaN));
    const [own, all] = [primaries(overview), nodes.filter((node) => node.figures?.prefixes)];
    return {
      name, keys: total(own, "keys"), memory: total(own, "memory_bytes"), linkBytes: total(all, "link_bytes"),
      conflicts: total(own, "conflicts"), hitRatio: total(all, "hits") / (total(all, "hits") + total(all, "misses")),
    };
  }).sort((a, b) => b.memory - a.memory);
}

/** Describes a region that was not asked. Whether it serves its clients is not known here.
 * @type {(name: string, links: Link[]) => Partial<Region>} */
function heard(name, links) {
  const { state, tone } = links.find((link) => link.from === name && link.isMeasured) ?? {};
  return { tone: tone ?? "unknown", state: { streaming: "linked", down: "not heard" }[state] ?? state ?? "unknown" };
}

/** @type {(from: string, to: string, overviews: Overview[]) => Link} */
function link(from, to, overviews) {
  const [sender, receiver] = [from, to].map((name) => overviews.find((overview) => overview.name === name));
  const ins = primaries(receiver).map((node) => node.figures?.status.links.in.find((end) => end.from === from));
  const outs = primaries(sender).map((node) => node.figures?.status.links.out.find((end) => end.to === to));
  const ends = [...outs, ...ins].filter(Boolean);
  const reports = overviews.map(({ peers }) => peers.find((peer) => peer.name === to)?.report);
  const report = reports.find((report) => report && report.age_seconds <= REPORT_AGE_MAX);
  const lag = receiver ? greatest(ins.map((end) => end?.lag_seconds)) : (report?.lag_seconds[from] ?? NaN);
  const special = ["paused", "held", "full", "cloning", "waiting"].find((state) => ends.some((end) => end.state === state));
  const broken = ends.filter((end) => !end.up);
  let [tone, state] = ["good", ends.length ? "streaming" : "reported"];
  if (special) [tone, state] = ["warn", special];
  // A third region may relay the writes.
  else if (broken.length) [tone, state] = lag <= LAG_MAX ? ["warn", "no direct link"] : ["bad", "down"];
  else if (Number.isNaN(lag)) [tone, state] = ["unknown", "unknown"];
  else if (lag > LAG_MAX) [tone, state] = ["warn", "lagging"];
  return {
    from, to, lag, tone, state,
    isMeasured: Boolean(receiver),
    clockOffset: greatest(outs.map((end) => Math.abs(end?.clock_offset_seconds ?? 0))),
    slotsDiffering: sum(ins, (end) => end?.slots_differing ?? 0),
    roundTrip: broken.length ? NaN : greatest(outs.map((end) => end?.rtt_seconds)),
    error: [...broken, ...ends].find((end) => end.last_error)?.last_error,
  };
}
