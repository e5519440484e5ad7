// The space of each member as a bar, from `GET /raft/usage`. The text next to a bar has all its numbers.

import { element, replace, svg } from "./elements.js";
import { get, refusal } from "./requests.js";
import { size } from "./text.js";

const REFRESH_MS = 10_000; // The members measure their space no more often.

let dueAt = 0;

/** Show the usage, unless it was asked for a moment ago. */
export async function showUsage() {
  if (performance.now() < dueAt) return;
  dueAt = Infinity;
  try {
    const { members, total, notes } = await get("raft/usage");
    for (const member of members) cap(member, member.used_bytes);
    cap(total, members.reduce((sum, member) => sum + member.pinned_bytes, 0));
    const rows = members.map((member) => row(member.name, member, bar(member)));
    replace("usage", [
      element("ul", {}, ...rows, members.length > 1 ? row("Total", total) : undefined),
      ...notes.map((note) => element("p", { class: "quiet" }, `${note}.`)),
    ]);
  } catch (error) {
    const reason = refusal(error) || "the peer does not respond";
    replace("usage", [element("p", { class: "problem" }, `The space is not known: ${reason}.`)]);
  } finally {
    dueAt = performance.now() + REFRESH_MS;
  }
}

/** The sum of the pins counts a shared block for each pin, so it can exceed what the disk holds. */
function cap(space, most) {
  if (most !== null && space.pinned_bytes > most) space.pinned_bytes = most;
}

function row(name, space, picture) {
  const part = (kind) => element("span", { class: kind }, `${kind} ${amount(space, `${kind}_bytes`)}`);
  const isSplit = space.pinned_bytes !== null || space.used_bytes === null;
  const kinds = [...(isSplit ? ["pinned", "other"] : ["used"]), "free"];
  const limit = space.is_unlimited ? element("span", { class: "limit" }, "no limit") : part("limit");
  return element("li", {},
    element("span", { class: "name" }, name),
    picture,
    element("p", { class: "parts" }, ...kinds.map(part), limit));
}

function amount(space, field) {
  if (space[field] === null) return "unknown";
  return (space.at_least.includes(field) ? "at least " : "") + size(space[field]);
}

/** Return a bar whose whole length is the limit. Without a known limit, it has only an outline. */
function bar({ limit_bytes: limit, used_bytes: used, pinned_bytes: pinned, other_bytes: other, free_bytes: free }) {
  // The page's security policy allows no inline styles, so the widths are attributes of an SVG.
  const isKnown = limit !== null && used !== null;
  const whole = Math.max(limit, used, 1);
  const own = pinned ?? 0;
  // "used" is what cannot be split, such as the repository of a Go member.
  const parts = { pinned: own, other: other ?? 0, used: used - own - (other ?? 0), free: free ?? 0 };
  let start = 0;
  const rectangles = Object.entries(parts).filter(([, bytes]) => isKnown && bytes > 0).map(([kind, bytes]) => {
    const [x, width] = [start, 100 * bytes / whole];
    start += width;
    return svg("rect", { class: kind, x: `${x}%`, width: `${width}%`, height: "100%" });
  });
  return svg("svg", { class: isKnown ? "bar" : "bar unknown", "aria-hidden": "true" }, ...rectangles);
}
