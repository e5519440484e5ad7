// Creates and replaces elements. All text becomes text nodes with escapes for control characters, so no
// name of a file, a pin or a peer can add an element, or reorder the text around it.

import { visible } from "./text.js";

const SHOWN_ATTRIBUTES = ["title", "aria-label"];

/** Return an HTML element. Undefined attributes and children are left out. */
export function element(name, attributes = {}, ...children) {
  return filled(document.createElement(name), attributes, children);
}

/** Return an SVG element. */
export function svg(name, attributes, ...children) {
  return filled(document.createElementNS("http://www.w3.org/2000/svg", name), attributes, children);
}

function filled(created, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== undefined) created.setAttribute(name, SHOWN_ATTRIBUTES.includes(name) ? visible(value) : value);
  }
  created.append(...nodes(children));
  return created;
}

function nodes(children) {
  const present = children.filter((child) => child !== undefined && child !== "");
  return present.map((child) => typeof child === "string" ? visible(child) : child);
}

/** Replace the children of an element if they differ. Selected text and screen readers stay undisturbed. */
export function replace(id, children) {
  const old = document.getElementById(id);
  const fresh = old.cloneNode(false);
  fresh.append(...nodes(children));
  if (!fresh.isEqualNode(old)) old.replaceChildren(...fresh.childNodes);
}
