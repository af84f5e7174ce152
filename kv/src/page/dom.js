// Elements and the text forms of numbers. Whatever a server says enters the page as a text node.

const SVG_TAGS = new Set(["svg", "path", "line", "circle", "text", "rect", "title"]);
const byId = (id) => document.getElementById(id);

// An element. Attributes and children that are undefined, null or false are left out.
function h(tag, attributes, ...children) {
  const element = SVG_TAGS.has(tag)
    ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (isPresent(value)) setAttribute(element, name, value);
  }
  element.append(...present(children));
  return element;
}

const isPresent = (value) => (value ?? false) !== false;
const present = (children) => children.flat(Infinity).filter(isPresent);

// The page's policy forbids the attribute `style`, but not the property.
function setAttribute(element, name, value) {
  if (name === "style") element.style.cssText = value;
  else element.setAttribute(name, value);
}

// Gives an element these children. Nodes that are there already are changed in place, so that the
// focus and selected text survive an update.
function show(parent, ...children) {
  const focused = document.activeElement?.dataset?.key;
  patch(parent, [...h("div", {}, children).childNodes]);
  if (focused && document.activeElement?.dataset?.key !== focused) {
    const again = [...parent.querySelectorAll("[data-key]")].find((e) => e.dataset.key === focused);
    again?.focus({ preventScroll: true });
  }
}

function patch(parent, wanted) {
  wanted.forEach((node, place) => {
    const old = parent.childNodes[place];
    if (!old) parent.append(node);
    else if (old.nodeName !== node.nodeName) old.replaceWith(node);
    else if (node.nodeType === Node.TEXT_NODE) {
      if (old.data !== node.data) old.data = node.data;
    } else {
      for (const { name } of [...old.attributes]) {
        if (!node.hasAttribute(name)) old.removeAttribute(name);
      }
      for (const { name, value } of node.attributes) {
        if (old.getAttribute(name) !== value) setAttribute(old, name, value);
      }
      patch(old, [...node.childNodes]);
    }
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

const NOTHING = "–";
const rounded = (n) => String(Number(n.toPrecision(3)));

// A number in the first unit in which it is below the step to the next.
function scaled(n, units, step) {
  if (n === null || n === undefined) return NOTHING;
  let unit = 0;
  for (; n >= 999.5 && unit < units.length - 1; unit++) n /= step;
  return rounded(n) + units[unit];
}

const amount = (n) => scaled(n, ["", "k", "M", "G"], 1000);
const bytes = (n) => scaled(n, [" B", " KiB", " MiB", " GiB", " TiB"], 1024);
const micros = (n) => scaled(n, [" µs", " ms", " s"], 1000);
const plural = (n, what) => `${n} ${what}${n === 1 ? "" : "s"}`;
const clock = (ms) => new Date(ms).toLocaleTimeString([], { hourCycle: "h23" });
const sum = (numbers) => numbers.reduce((total, n) => total + (n ?? 0), 0);

function duration(ms) {
  if (ms === null) return NOTHING;
  const seconds = Math.max(0, ms / 1000);
  if (seconds < 120) return `${Math.floor(seconds)} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} d`;
}

// A group's colour. It leaves out the reds and yellows, which mean trouble.
const hue = (group) => Math.round(140 + ((115 + (group - 1) * 117.4) % 190));
const tinted = (group) => (group ? `--hue:${hue(group)}` : null);
const groupName = (group) => (group === 0 ? "Controllers" : `Group ${group}`);

// What the viewer has chosen, and the last data.
const state = {
  data: null,
  paused: false,
  allFindings: false,
  copied: null,
  // The group that is picked out on the map and among the groups.
  chosen: null,
  // The period that the plots read out, counted back from the last; null for the last.
  cursor: null,
  // The shard that the dense map reads out.
  pointed: null,
};
