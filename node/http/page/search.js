// The search box: shows pages of `GET /raft/search`, and then the status of each hit at its holders.
// Without a search, it shows the newest pins.
// Only the answers to the latest request are shown.

import { element, replace } from "./elements.js";
import { downloadAddress, downloadLink, placeAddress } from "./folder.js";
import { get, getText, kindOf, refusal } from "./requests.js";
import { count, size, visible } from "./text.js";

const PAGE_HITS = 20;
const NEWEST_HITS = 5;
const NEWEST_MS = 15_000; // The time between two refreshes, if no write commits and all pins are stored.
const META_PIN = 4; // The type of the root of a sharded file.
const NAMES_KEY = "raft-node-names"; // The item of metadata in which a pin keeps its names.
const FAILED = ["cluster_error", "pin_error", "unpin_error", "unexpectedly_unpinned"];

const form = document.getElementById("search");
const [previous, next] = ["previous", "next"].map((id) => document.getElementById(id));
let conditions = [];
let cursors = []; // Of each page after the first, up to the one that is shown.
let nextCursor = null;
let latest = 0; // The number of the latest request.
let isSearching = false;
let newest = { reports: new Map(), dueAt: 0, committed: null, isLoading: false };

/** Show the newest pins, unless a search is shown. One refresh runs at a time. */
export async function showNewest(overview) {
  const [state, request] = [newest, latest];
  const committed = overview?.writes.committed ?? null;
  if (isSearching || state.isLoading || (committed === state.committed && performance.now() < state.dueAt)) return;
  state.isLoading = true;
  try {
    const { hits } = await get("raft/search", { limit: NEWEST_HITS });
    const show = () => {
      if (request !== latest) return;
      replace("found", [hits.length ? "Newest pins" : "There are no pins yet."]);
      replace("hits", hits.map((hit) => hitItem(hit, state.reports.get(hit.pin.cid))));
    };
    show();
    state.reports = await statusesOf(hits);
    show();
    const isBusy = [...state.reports.values()].some(({ peer_map: peers = {} }) =>
      Object.values(peers).some(({ status }) => ["pinning", "pin_queued", "unpinned"].includes(status)));
    [state.committed, state.dueAt] = [committed, isBusy ? 0 : performance.now() + NEWEST_MS];
  } catch (error) {
    const reason = refusal(error) || "the peer does not respond";
    if (request === latest) clear(element("span", { class: "error" }, `The newest pins are not known: ${reason}.`));
    state.dueAt = 0;
  } finally {
    state.isLoading = false;
  }
}

/** Offer the names of the members as holders. The ID stands for a name with control characters. */
export function suggestHolders({ members }) {
  replace("member-names", members.map(({ name, id }) => element("option", { value: name && visible(name) === name ? name : id })));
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
  if (request === latest) replace("hits", page.hits.map((hit) => hitItem(hit, statuses.get(hit.pin.cid))));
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

/** Return the status and the size of each hit, by CID. After a failure, each status is empty. */
async function statusesOf(hits) {
  const unknown = hits.map(({ pin }) => [pin.cid, {}]);
  if (!hits.length) return new Map();
  try {
    const lines = await getText("pins", { cids: hits.map(({ pin }) => pin.cid).join(","), size: true });
    const statuses = lines.split("\n").filter(Boolean).map((line) => JSON.parse(line));
    return new Map([...unknown, ...statuses.map((status) => [status.cid, status])]);
  } catch {
    return new Map(unknown);
  }
}

/** Return the size of a pin, and the links to its content. */
function content(pin, { size: bytes = null, kind }) {
  const text = bytes === null ? "size unknown" : size(bytes);
  const name = pin.name.split("/").findLast(Boolean) ?? pin.cid;
  const unknown = kind ? {} : { "data-cid": pin.cid, "data-name": name };
  // A direct pin of unknown size may lack the blocks below its root. The parts of a sharded file are no files.
  const isWhole = pin.max_depth < 0 || bytes !== null || pin.type === META_PIN;
  const address = placeAddress({ cid: pin.cid, name: pin.name });
  const mayBeFolder = isWhole && (kind || "folder") === "folder";
  return element("p", { class: "content" },
    element("span", { class: bytes === null ? "quiet" : undefined }, kind === "folder" ? `folder, ${text}` : text), " ",
    mayBeFolder ? element("a", { class: "open", href: address, "aria-label": `Open: ${name}` }, "Open") : undefined, " ",
    isWhole ? downloadLink(pin.cid, name, kind, { class: "download", ...unknown }) : undefined);
}

/** Download content whose kind no holder has told. Go members never tell it. */
async function downloadUnknown(event) {
  const { cid, name } = event.target.dataset;
  if (!cid) return;
  event.preventDefault();
  // If the kind stays unknown, the browser shows why the peer cannot read the content.
  location.assign(downloadAddress(cid, name, await kindOf(cid).catch(() => null)));
}

/** Return a hit. `status` is undefined until the members have answered. */
function hitItem({ pin, created, holders, other_names: otherNames = [] }, status) {
  const date = pin.timestamp.startsWith("0001-") ? created : pin.timestamp; // An imported pin keeps its date.
  const reports = status && (status.peer_map ?? {});
  const sorted = Object.entries(holders).sort(([, a], [, b]) => a.localeCompare(b));
  const metadata = Object.entries(pin.metadata ?? {}).filter(([key]) => key !== NAMES_KEY).map(([key, value]) => `${key}=${value}`);
  return element("li", {},
    element("div", {},
      element("bdi", { class: pin.name ? "name" : "quiet" }, pin.name || "unnamed"), " ",
      timeItem(date),
      pin.expire_at.startsWith("0001-") ? undefined : element("span", { class: "quiet expiry" }, ", expires ", timeItem(pin.expire_at)),
      element("code", {}, pin.cid),
      otherNames.length ? namesItem(otherNames) : undefined,
      element("p", { class: "quiet metadata" }, ...metadata.map((pair) => element("bdi", {}, pair)))),
    element("ul", { class: "holders", "aria-label": "Holders" },
      ...sorted.map(([id, name]) => holderItem(id, name, reports))),
    status ? content(pin, status) : element("p", { class: "content quiet" }, "…"));
}

function timeItem(time) {
  return element("time", { class: "quiet", datetime: time }, `${time.slice(0, 19).replace("T", " ")} UTC`);
}

function namesItem(names) {
  const items = names.flatMap((name) => [", ", element("bdi", {}, name ? `“${name}”` : "no name")]);
  return element("p", { class: "quiet other-names" }, "Also kept as ", ...items.slice(1));
}

function holderItem(id, name, reports) {
  const { status = "unknown", error = "" } = reports?.[id] ?? {};
  const level = status === "pinned" ? "ok" : FAILED.includes(status) ? "error" : "quiet";
  return element("li", { title: id },
    element("bdi", {}, name), " ",
    element("span", { class: level, title: error || undefined }, reports ? status.replaceAll("_", " ") : "…"));
}

form.addEventListener("submit", (event) => {
  event.preventDefault();
  isSearching = true;
  conditions = readForm();
  clear();
  showPage([]);
});
form.addEventListener("reset", () => {
  latest += 1;
  clear();
  isSearching = false;
  newest = { ...newest, dueAt: 0, isLoading: false };
  showNewest();
});
document.getElementById("hits").addEventListener("click", downloadUnknown);
previous.addEventListener("click", () => showPage(cursors.slice(0, -1)));
next.addEventListener("click", () => showPage([...cursors, nextCursor]));
