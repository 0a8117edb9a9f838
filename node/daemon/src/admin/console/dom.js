// Builds and updates elements, and formats numbers. Nothing here parses HTML, so the name of a key is always text.

/** @typedef {Node | string | number | false | null | undefined | Child[]} Child */

const SVG_TAGS = ["svg", "g", "path", "circle", "ellipse", "text", "title"];

/**
 * Creates an element. Attributes and children that are false, null or undefined are left out.
 * @param {string} name The tag and its classes, such as `span.pill.good`.
 * @param {Record<string, string | number | boolean | null | undefined>} attributes
 * @param {...Child} children
 * @returns {HTMLElement | SVGElement}
 */
export function h(name, attributes, ...children) {
  const [tag, ...classes] = name.split(".");
  const element = SVG_TAGS.includes(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  for (const [key, value] of Object.entries({ class: classes.join(" ") || null, ...attributes })) {
    if (value != null && value !== false) set(element, key, String(value));
  }
  element.append(...children.flat(Infinity).filter((child) => child != null && child !== false));
  return element;
}

/**
 * Replaces the content of an element. Only differences are applied, so focus, selection and input survive.
 * @param {string} id
 * @param {Child} content
 */
export function show(id, content) {
  update(document.getElementById(id), h("div", {}, content));
}

/** @type {(parent: Element, wanted: Element) => void} */
function update(parent, wanted) {
  const children = [...wanted.childNodes];
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
  children.forEach((child, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(child);
    else if (old.nodeName !== child.nodeName) old.replaceWith(child);
    else if (child instanceof Element) {
      for (const key of old.getAttributeNames()) if (!child.hasAttribute(key)) old.removeAttribute(key);
      for (const { name, value } of child.attributes) if (old.getAttribute(name) !== value) set(old, name, value);
      update(old, child);
    } else if (old.nodeValue !== child.nodeValue) old.nodeValue = child.nodeValue;
  });
}

/** @type {(element: HTMLElement | SVGElement, key: string, value: string) => void} */
function set(element, key, value) {
  // The content security policy forbids the attribute, and allows the property.
  if (key === "style") element.style.cssText = value;
  else element.setAttribute(key, value);
}

/** @typedef {(value: number | null | undefined) => string} Format Gives a dash for what is unknown. */

/** @type {(format: (value: number) => string) => Format} */
const orDash = (format) => (value) => (Number.isFinite(value) ? format(value) : "–");

/** @type {(value: number) => number} */
const short = (value) => Number(value.toFixed(value < 100 ? 1 : 0));

const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

export const count = orDash((value) => compact.format(Math.round(value)));

export const percent = orDash((share) => `${short(100 * share)} %`);

export const bytes = orDash((value) => {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(value, 1)) / 10));
  return `${short(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
});

export const duration = orDash((seconds) => {
  // A lag counts from 1970 while nothing of a region was seen.
  if (seconds >= 1e9) return "unknown";
  if (seconds > 0 && seconds < 0.001) return `${Math.round(seconds * 1e6)} µs`;
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  if (seconds < 120) return `${short(seconds)} s`;
  return seconds < 7200 ? `${short(seconds / 60)} min` : `${short(seconds / 3600)} h`;
});

/** @type {(number: number, noun: string) => string} */
export const plural = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
