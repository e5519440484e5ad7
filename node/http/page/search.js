// The search box: shows pages of `GET /raft/search`, and then the status of each hit at its holders.
// Only the answers to the latest request are shown. All text is added as text nodes.

import { element, replace } from "./elements.js";
import { get, getText, refusal } from "./requests.js";
import { count, visible } from "./text.js";

const PAGE_HITS = 20;
const FAILED = ["cluster_error", "pin_error", "unpin_error", "unexpectedly_unpinned"];

const form = document.getElementById("search");
const [previous, next] = ["previous", "next"].map((id) => document.getElementById(id));
let conditions = [];
let cursors = []; // Of each page after the first, up to the one that is shown.
let nextCursor = null;
let latest = 0; // The number of the latest request.

/** Offer the names of the members as holders. */
export function suggestHolders({ members }) {
  replace("member-names", members.map(({ name, id }) => element("option", { value: name || id })));
}

/** Return the fields that are filled in, as the options of a search. */
function readForm() {
  const fields = [...new FormData(form)].map(([key, value]) => [key, value.trim()]);
  return fields.filter(([, value]) => value).map(([key, value]) => {
    if (key !== "metadata") return [key, value];
    const equals = value.indexOf("="); // The field's pattern demands one.
    return [`meta-${value.slice(0, equals)}`, value.slice(equals + 1)];
  });
}

async function showPage(path) {
  const request = ++latest;
  const paging = path.length ? [["cursor", path.at(-1)]] : [];
  replace("found", ["Searching…"]);
  let page;
  try {
    page = await get("raft/search", [...conditions, ["limit", PAGE_HITS], ...paging]);
  } catch (error) {
    const reason = refusal(error) || "the peer does not respond";
    if (request === latest) clear(element("span", { class: "error" }, `The search failed: ${reason}.`));
    return;
  }
  if (request !== latest) return;
  [cursors, nextCursor] = [path, page.cursor];
  const first = path.length * PAGE_HITS;
  replace("found", [summary(first, page)]);
  replace("hits", page.hits.map((hit) => hitItem(hit)));
  previous.hidden = next.hidden = !path.length && !nextCursor;
  previous.disabled = !path.length;
  next.disabled = !nextCursor;
  if (!page.hits.length) return;
  const statuses = await statusesOf(page.hits);
  if (request === latest) replace("hits", page.hits.map((hit) => hitItem(hit, statuses.get(hit.pin.cid) ?? {})));
}

function clear(...message) {
  replace("found", message);
  replace("hits", []);
  previous.hidden = next.hidden = true;
}

function summary(first, { hits, cursor }) {
  if (!hits.length) return first ? "No more pins match." : "No pin matches.";
  const last = count(first + hits.length);
  if (!first && !cursor) return hits.length === 1 ? "1 pin matches." : `${last} pins match.`;
  return `Pins ${count(first + 1)} to ${last}${cursor ? "; more match." : ` of ${last}.`}`;
}

/** Return what each member reports, by CID. After a failure it is empty, and all statuses are unknown. */
async function statusesOf(hits) {
  try {
    const lines = await getText("pins", { cids: hits.map(({ pin }) => pin.cid).join(",") });
    const statuses = lines.split("\n").filter(Boolean).map((line) => JSON.parse(line));
    return new Map(statuses.map(({ cid, peer_map: peers }) => [cid, peers]));
  } catch {
    return new Map();
  }
}

/** Return a hit. `reports` is undefined until the members have answered. */
function hitItem({ pin, created, holders }, reports) {
  const sorted = Object.entries(holders).sort(([, a], [, b]) => a.localeCompare(b));
  const metadata = Object.entries(pin.metadata ?? {}).map(([key, value]) => `${key}=${value}`);
  return element("li", {},
    element("div", {},
      element("bdi", { class: pin.name ? "name" : "quiet" }, visible(pin.name) || "unnamed"), " ",
      element("time", { class: "quiet", datetime: created }, `${created.slice(0, 19).replace("T", " ")} UTC`),
      element("code", {}, pin.cid),
      element("p", { class: "quiet metadata" }, ...metadata.map((pair) => element("bdi", {}, visible(pair))))),
    element("ul", { class: "holders", "aria-label": "Holders" },
      ...sorted.map(([id, name]) => holderItem(id, name, reports))));
}

function holderItem(id, name, reports) {
  const { status = "unknown", error = "" } = reports?.[id] ?? {};
  const level = status === "pinned" ? "ok" : FAILED.includes(status) ? "error" : "quiet";
  return element("li", { title: id },
    element("bdi", {}, visible(name)), " ",
    element("span", { class: level, title: error || undefined }, reports ? status.replaceAll("_", " ") : "…"));
}

form.addEventListener("submit", (event) => {
  event.preventDefault();
  conditions = readForm();
  clear();
  showPage([]);
});
form.addEventListener("reset", () => {
  latest += 1;
  clear();
});
previous.addEventListener("click", () => showPage(cursors.slice(0, -1)));
next.addEventListener("click", () => showPage([...cursors, nextCursor]));
