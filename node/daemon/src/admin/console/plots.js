// The live plots: one line for each region, since the page was opened. What is unknown leaves a gap.

import { bytes, count, duration, h, percent } from "./dom.js";
import { LAG_MAX, greatest } from "./model.js";

/** @import { Model, Region } from "./model.js" */

/** The seconds that a plot spans: at first, and at most. Older samples are dropped. */
const [SPAN_MIN, SPAN_MAX] = [30, 300];
const HEIGHT = 130;

/** Returns the greatest lag that counts for a region. That of a link counts for its sender, unless the receiver has more
 * lagging links. So the line of a region that is cut off rises alone.
 * @type {(region: Region, model: Model) => number | undefined} */
function lagOf({ name }, { links }) {
  const troubles = (region) => links.filter(({ from, to, lag }) => [from, to].includes(region) && lag > LAG_MAX).length;
  const cause = ({ from, to, lag }) => (lag > LAG_MAX && troubles(to) > troubles(from) ? to : from);
  const own = links.filter((link) => link.isMeasured && cause(link) === name);
  return own.length ? greatest(own.map((link) => link.lag)) : undefined;
}

/** `value` is undefined for a region without a line. The axis reaches at least to `top`. */
const PLOTS = [
  { title: "Lag, by region", format: duration, top: 0.1, value: lagOf },
  { title: "Commands per second", format: count, top: 10, value: (region) => region.commands },
  { title: "Command time, 99th percentile", format: duration, top: 0.0001, value: (region) => region.latency },
  { title: "Hit ratio", format: percent, top: 1, value: (region) => region.hitRatio },
  { title: "Memory", format: bytes, top: 1024, value: (region) => region.memory },
].map((plot) => ({ ...plot, element: h("article.panel", {}, h("h3", {}, plot.title)), lines: new Map(), chart: null }));

/** @type {number[]} */
const times = [];

/** Adds a sample to every plot, or a gap if there is no model.
 * @type {(model?: Model) => void} */
export function plot(model) {
  const now = Date.now() / 1000;
  times.push(now);
  const old = times.findIndex((time) => time > now - SPAN_MAX);
  times.splice(0, old);
  for (const one of PLOTS) {
    const { lines, element } = one;
    for (const { values } of lines.values()) {
      values.push(null);
      values.splice(0, old);
    }
    for (const region of model?.regions ?? []) {
      const value = one.value(region, model);
      if (value !== undefined && !lines.has(region.name)) {
        lines.set(region.name, { color: region.color, values: times.map(() => null) });
        one.chart = one.chart?.destroy();
      }
      if (Number.isFinite(value)) lines.get(region.name).values[times.length - 1] = value;
    }
    if (!lines.size) continue;
    if (!element.isConnected) {
      document.getElementById("plots").append(element);
      new ResizeObserver(([{ contentRect }]) => one.chart?.setSize({ width: contentRect.width, height: HEIGHT })).observe(element);
    }
    one.chart ??= new uPlot(options(one), [], element);
    one.chart.setData([times, ...[...lines.values()].map((line) => line.values)]);
  }
}

/** @type {(plot: typeof PLOTS[number]) => object} */
function options({ format, top, lines, element }) {
  const style = getComputedStyle(element);
  const axis = { stroke: "#8690a2", font: `11px ${style.fontFamily}`, ticks: { show: false }, grid: { stroke: "#8690a226", width: 1 } };
  const steps = [...Array(45).keys()].map((power) => 2 ** power);
  return {
    width: element.clientWidth - 2 * parseFloat(style.paddingLeft),
    height: HEIGHT,
    padding: [10, 12, 0, 0],
    cursor: { y: false, drag: { x: false } },
    scales: {
      x: { range: () => [Math.min(times[0], times.at(-1) - SPAN_MIN), times.at(-1)] },
      y: { range: (_, __, max) => [0, format === percent ? top : Math.max(top, 1.15 * max)] },
    },
    axes: [
      {
        ...axis, size: 24, grid: { show: false },
        splits: (_, __, min, max) => (max - min < 120 ? [90, 60, 30, 0] : [240, 120, 0]).map((age) => max - age).filter((time) => time >= min),
        values: (_, ticks) => ticks.map((time) => Math.round(ticks.at(-1) - time)).map((age) => (age ? `−${duration(age)}` : "now")),
      },
      { ...axis, size: 54, space: 26, values: (_, ticks) => ticks.map(format), ...(format === bytes && { incrs: steps }) },
    ],
    series: [{}, ...[...lines].map(([label, { color, values }]) => ({
      label, stroke: color, fill: `${color}12`, width: 1.75, points: { show: false },
      value: (_, value, __, index) => format(index == null ? values.at(-1) : value),
    }))],
  };
}
