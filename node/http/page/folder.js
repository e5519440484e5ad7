// Shows a pinned folder, page by page, from `GET /ipfs/CID/path`.
// The place is the fragment of the page's URL, `#/CID/a/b?name=NAME&page=2`, so Back and Reload work.
// The page never shows the content of a file. The peer sends it as a download, which no browser runs.

import { element, replace } from "./elements.js";
import { getListing, refusal } from "./requests.js";
import { count, shortened, size } from "./text.js";

const PAGE_ENTRIES = 100;
const ARCHIVES = { folder: "tar", symlink: "tar", other: "car" }; // The format for each kind that is no file.
const LABELS = { tar: "Download tar", car: "Download CAR" };
const ENCODED_CHARACTER = /%[cd][\da-f]%[89ab][\da-f]|%e[\da-f](?:%[89ab][\da-f]){2}|%f[0-4](?:%[89ab][\da-f]){3}|%[\da-f]{2}/gi; // Or one byte.
const FRAGMENT = /^#\/([0-9a-z]+)((?:\/[^/?]+)*)\/?(?:\?(.*))?$/i;

const [section, searchSection, previous, next, lookUp] = ["folder", "pins-search", "folder-previous", "folder-next", "look-up"]
  .map((id) => document.getElementById(id));
let place = null; // The CID, the pin's name, the percent-encoded names below the CID, and the page's number.
let request = new AbortController();

/** Return the link that opens a place. */
export function placeAddress({ cid, name, path = [], page = 1 }) {
  const query = new URLSearchParams(page > 1 ? { name, page } : { name });
  return `#/${[cid, ...path].join("/")}?${query}`;
}

/** Return the URL that saves the content at `path` as `name`. */
export function downloadAddress(path, name, kind) {
  const format = ARCHIVES[kind];
  return `ipfs/${path}?${new URLSearchParams(format ? { format, filename: `${name}.${format}` } : { filename: name })}`;
}

/** Return a link to `downloadAddress`. */
export function downloadLink(path, name, kind, attributes = {}) {
  const label = LABELS[ARCHIVES[kind]] ?? "Download";
  return element("a", { href: downloadAddress(path, name, kind), "aria-label": `${label}: ${name}`, ...attributes }, label);
}

function readPlace() {
  const [, cid, below, parameters] = FRAGMENT.exec(location.hash) ?? [];
  if (!cid) return null;
  const [path, query] = [below.split("/").slice(1).map((each) => encoded(decoded(each))), new URLSearchParams(parameters)];
  const page = /^[1-9]\d{0,9}$/.test(query.get("page")) ? Number(query.get("page")) : 1;
  return path.every(isReachable) ? { cid, name: query.get("name") ?? "", path, page } : null;
}

/** A browser drops these names from a URL, and would then ask for other content, or for another route. */
function isReachable(name) {
  return !["", ".", ".."].includes(name);
}

/** Percent-encode a name. The peer's JSON has a lone surrogate for each byte that is not UTF-8. */
function encoded(name) {
  const byte = (character) => `%${(character.charCodeAt(0) & 0xff).toString(16).toUpperCase().padStart(2, "0")}`;
  return [...name].map((character) => /\p{Cs}/u.test(character) ? byte(character) : encodeURIComponent(character)).join("");
}

/** The inverse of `encoded`. */
function decoded(text) {
  return text.replace(ENCODED_CHARACTER, (bytes) => {
    try {
      return decodeURIComponent(bytes);
    } catch {
      return bytes.replace(/%(..)/g, (_, hex) => String.fromCharCode(0xdc00 + parseInt(hex, 16)));
    }
  });
}

async function show() {
  request.abort(); // A browser has six connections to a peer, and a read may wait long for a block.
  const { signal } = request = new AbortController();
  const before = place;
  place = readPlace();
  [section.hidden, searchSection.hidden] = [!place, Boolean(place)];
  if (!place) {
    if (before) document.getElementById("search-title").focus();
    return;
  }
  const { cid, path, page } = place;
  const isSameFolder = before !== null && placeAddress({ ...before, page }) === placeAddress(place);
  replace("path", pathItems());
  replace("folder-cid", [cid]);
  replace("listed", ["Reading…"]);
  replace("entries", []);
  if (!isSameFolder) {
    previous.hidden = next.hidden = lookUp.hidden = true;
    lookUp.reset();
    document.getElementById("path").focus();
  }
  const offset = (page - 1) * PAGE_ENTRIES;
  try {
    const listing = await getListing([cid, ...path].join("/"), { offset, limit: PAGE_ENTRIES }, signal);
    if (!signal.aborted) showListing(listing, offset);
  } catch (error) {
    if (signal.aborted) return;
    showFailure(error);
    // One lost block fails a whole page. The other entries can still be saved.
    previous.hidden = next.hidden = lookUp.hidden = !(error.status >= 500);
    [previous.disabled, next.disabled] = [page === 1, false];
  }
}

function showFailure(error) {
  const reason = refusal(error) || "the peer does not respond";
  replace("listed", [element("span", { class: "error" }, `This cannot be opened: ${reason}.`)]);
}

/** Go to the entry whose name the user has typed. After a typing error, the folder and the text stay. */
async function goToEntry(event) {
  event.preventDefault();
  const [from, { signal }] = [place, request];
  const path = [...from.path, ...lookUp.elements.entry.value.split("/").filter(isReachable).map(encoded)];
  try {
    await getListing([from.cid, ...path].join("/"), { entries: false }, signal);
    if (!signal.aborted) location.assign(placeAddress({ ...from, path, page: 1 }));
  } catch (error) {
    if (!signal.aborted) showFailure(error);
  }
}

function showListing(listing, offset) {
  const { path, cid, name } = place;
  if (listing.kind !== "folder") {
    const ownName = path.length ? decoded(path.at(-1)) : name.split("/").findLast(Boolean) ?? cid;
    replace("listed", []);
    replace("entries", [entryItem({ ...listing, name: ownName }, path)]);
    return;
  }
  const { entries, more } = listing;
  const isPaged = offset > 0 || more;
  // A sharded folder has its entries in the order of their hashes. Sorting one of several pages would mislead.
  if (!isPaged) entries.sort((a, b) => (b.kind === "folder") - (a.kind === "folder") || a.name.localeCompare(b.name, "en", { numeric: true }));
  replace("listed", [summary(offset, entries.length, more)]);
  replace("entries", entries.map((entry) => entryItem(entry, [...path, encoded(entry.name)])));
  previous.hidden = next.hidden = lookUp.hidden = !isPaged;
  [previous.disabled, next.disabled] = [offset === 0, !more];
}

function summary(offset, shown, hasMore) {
  if (!shown) return offset ? "The folder has no more entries." : "The folder is empty.";
  const last = count(offset + shown);
  if (!offset && !hasMore) return shown === 1 ? "1 entry" : `${last} entries`;
  return `Entries ${count(offset + 1)} to ${last}${hasMore ? "; more follow." : ` of ${last}.`}`;
}

/** Return the links from the list of pins down to the open place. */
function pathItems() {
  const names = [place.name || shortened(place.cid), ...place.path.map(decoded)];
  const items = names.map((name, depth) => depth === place.path.length
    ? element("bdi", { class: "name", "aria-current": "page" }, name)
    : element("a", { href: placeAddress({ ...place, path: place.path.slice(0, depth), page: 1 }) }, element("bdi", {}, name)));
  return [element("a", { href: "#search-title" }, "Pins"), ...items].map((item) => element("li", {}, item));
}

function entryItem({ name, kind, size: bytes, stated_size: statedBytes, target }, path) {
  const hasLink = path.every(isReachable) && kind !== "symlink";
  const label = element("bdi", {}, name);
  const sizes = { file: () => size(bytes), folder: () => statedBytes ? `folder, about ${size(statedBytes)}` : "folder" };
  return element("li", {},
    element("p", {},
      kind === "folder" && hasLink ? element("a", { class: "name", href: placeAddress({ ...place, path, page: 1 }) }, label) : label,
      kind === "symlink" ? element("span", { class: "quiet" }, " → ", element("bdi", {}, target)) : undefined),
    element("span", { class: "quiet size" }, sizes[kind]?.() ?? (kind === "symlink" ? "link" : "other data")),
    hasLink ? downloadLink([place.cid, ...path].join("/"), name, kind) : undefined);
}

addEventListener("hashchange", show);
previous.addEventListener("click", () => location.assign(placeAddress({ ...place, page: place.page - 1 })));
next.addEventListener("click", () => location.assign(placeAddress({ ...place, page: place.page + 1 })));
lookUp.addEventListener("submit", goToEntry);
show();
