// The sections of the page: functions from an answer of `GET /raft/overview` to elements.

import { element } from "./elements.js";
import { clock, count, counted, duration, shortened, size } from "./text.js";

/** Return whether writes work, in one sentence. */
export function headline(overview) {
  const [level, text] = condition(overview);
  return [element("p", { class: level }, text)];
}

/** Return the list of problems. */
export function problems({ problems: all }) {
  return all.map((problem) => element("li", {}, problem));
}

/** Return the notes, such as the protections that are switched off. */
export function notes({ notes: all = [] }) {
  return all.map((note) => element("p", { class: "quiet" }, `Note: ${note}`));
}

/** Return the level (ok, warning or error) of the cluster's condition, and a sentence. */
export function condition({ leader, may_fail: mayFail, members, voters, quorum, problems, copies: found, relayed = [] }) {
  if (!members.some((member) => member.is_self)) return ["warning", "This peer is not a member of a cluster."];
  if (mayFail < 0) return ["error", "The cluster has no quorum and accepts no writes."];
  if (leader === null) return ["error", "The cluster has no leader. Writes wait for an election."];
  if (members.some(({ pinset }) => pinset?.verdict === "differs")) return ["error", "The pinsets of the members differ."];
  if (workingVoters(members) < quorum) return ["error", "Writes will stop soon, because a disk is full."];
  if (found?.verdict === "missing") return ["error", "Writes work, but some content has no copy."];
  if (mayFail === 0 && voters > 2) return ["warning", relayed.length
    ? "Writes work, but may stop if one more voter or relay fails."
    : "Writes work, but stop if one more voter fails."];
  if (problems.length) return ["warning", "Writes work, but something needs attention."];
  if (found?.verdict === "unknown") return ["warning", "Writes work, but it is not known whether all copies exist."];
  return ["ok", "The cluster works normally."];
}

function isVoter({ role }) {
  return role === "leader" || role === "voter";
}

function workingVoters(all) {
  return all.filter((member) => isVoter(member) && member.is_reachable && member.disk !== "full").length;
}

const VERDICTS = {
  safe: ["ok", "Yes"],
  pending: ["", "Not confirmed yet"],
  unknown: ["warning", "Unknown"],
  degraded: ["warning", "At risk"],
  missing: ["error", "No"],
};
const COPIES = [
  ["complete", "all copies"],
  ["too_few", "too few", "warning"],
  ["none", "no copy", "error"],
  ["unknown", "unknown", "warning"],
  ["new", "being stored"],
];

/** Return whether all pins have their copies. An answer that is not live promises no copy. */
export function copies({ copies: found }, isLive) {
  if (!found) return [element("p", { class: "quiet" }, "This peer does not count copies.")];
  const hasNumber = found.verdict === "unknown" && found.certain_copies > 0;
  const isOutdated = !isLive && (found.verdict === "safe" || found.certain_copies > 0);
  const shown = isOutdated && found.verdict !== "degraded" ? "unknown" : found.verdict;
  const [level, verdict] = shown === "safe" ? safety(found) : VERDICTS[shown];
  const word = hasNumber && !isOutdated ? `At least ${counted(found.certain_copies, "copy", "copies")}` : verdict;
  const age = isLive && found.age_s !== null ? `; counted ${duration(Math.max(Math.round(found.age_s), 1))} ago` : "";
  return [
    element("div", {},
      element("p", { class: `big ${level}` }, word),
      element("p", {}, isOutdated ? "this page is not up to date" : found.reason, age),
      found.survival && !isOutdated ? element("p", {}, found.survival) : undefined),
    element("dl", { class: "states" }, ...COPIES.map(([key, name, severity]) =>
      element("div", { class: found[key] > 0 ? severity : undefined },
        element("dt", {}, name), element("dd", {}, count(found[key]))))),
  ];
}

/** Return the level and the answer for pins that have all the copies that they ask for. */
function safety({ survives_members: spare, survives_group: survivesGroup, groups }) {
  if (spare === 0) return ["warning", "Only one copy"];
  if (groups > 1 && survivesGroup === false) return ["warning", "Only in one group"];
  return VERDICTS.safe;
}

/** Return the leader, since when it leads, and why. */
export function leader({ leader: current, time, voters, quorum }) {
  if (current === null) {
    return [
      element("p", { class: "big" }, "None"),
      element("p", {}, voters === 0
        ? "This peer knows no voters."
        : `An election needs the votes of ${quorum} of ${counted(voters, "voter")}.`),
    ];
  }
  return [
    element("p", { class: "big", title: current.id }, current.name || shortened(current.id)),
    element("p", {}, ...since(current.since, time), `term ${count(current.term)}`),
    element("p", { class: "quiet" }, current.reason ?? "This leader does not report since when it leads, and why."),
  ];
}

function since(start, now) {
  if (start === null) return [];
  const age = (new Date(now) - new Date(start)) / 1000;
  return ["since ", moment(start, now), ` (${duration(Math.max(age, 1))}), `];
}

/** Return how many members may still fail before writes stop. */
export function tolerance({ members, voters, quorum, may_fail: mayFail, relayed = [] }) {
  const noun = relayed.length ? "member" : "voter";
  const all = members.filter(isVoter);
  const working = workingVoters(members);
  const marks = Array.from({ length: all.length }, (_, index) =>
    element("i", { class: index < working ? "works" : "fails" }));
  return [
    element("p", { class: "big" },
      mayFail < 0 ? "No quorum" : `${mayFail === 0 ? `No ${noun}` : counted(mayFail, noun)} may fail`,
      element("span", { class: "marks", "aria-hidden": "true" }, ...marks)),
    voters > 0 ? element("p", {}, `Working voters: ${working} of ${voters}. Writes need ${quorum}.`) : undefined,
    relayed.length
      ? element("p", { class: "quiet" }, `This counts the loss of relays. Relayed: ${counted(relayed.length, "pair")} of members.`)
      : undefined,
    voters > 0 && voters < 3
      ? element("p", { class: "quiet" }, "With three voters, one may fail.")
      : undefined,
  ];
}

/** Return the table of members. */
export function members({ members: all }) {
  const titles = ["Member", "State", "Lag", "Disk", "IPFS", "Pinset", "Version", "Used", "Free", "Last problem"];
  return [table("members-title", titles, all.map(memberRow))];
}

function table(labelId, titles, rows) {
  // On a phone, the stylesheet turns rows into blocks. The roles keep the table for screen readers.
  const head = titles.map((title) => element("th", { role: "columnheader", scope: "col" }, title));
  return element("table", { role: "table", "aria-labelledby": labelId },
    element("thead", { role: "rowgroup" }, element("tr", { role: "row" }, ...head)),
    element("tbody", { role: "rowgroup" }, ...rows));
}

function cell(label, text, level) {
  return element("td", { role: "cell", "data-label": label, class: level }, text ?? "–");
}

/** Return the damaged and the healed copies of each member that can verify them, and its oldest check. */
export function checks({ members: all }) {
  const rows = all.filter((member) => member.checks).map(checksRow);
  if (rows.length === 0) return [element("p", { class: "quiet" }, "No member reports checks of its blocks.")];
  return [table("checks-title", ["Member", "Damaged", "Healed", "Scrub", "Oldest check"], rows)];
}

function checksRow({ id, name, checks: found }) {
  const { scrub_interval_s: intervalS, oldest_check_age_s: ageS } = found;
  const oldest = ageS === null ? "first round" : `${duration(Math.max(Math.ceil(ageS), 1))} ago`;
  return element("tr", { role: "row" },
    element("th", { role: "rowheader", scope: "row", title: id },
      element("span", { class: "name" }, name || shortened(id))),
    cell("Damaged", count(found.damaged), found.damaged > 0 ? "error" : undefined),
    cell("Healed", count(found.healed)),
    cell("Scrub", intervalS ? `every ${duration(intervalS)}` : "off"),
    cell("Oldest check", intervalS ? oldest : undefined, found.unchecked > 0 ? "warning" : undefined),
  );
}

function memberRow(member) {
  const roles = [
    member.role === "nonvoter" ? "non-voter" : member.role,
    member.is_draining ? "draining" : "",
    member.is_self ? "this peer" : "",
  ];
  return element("tr", { role: "row" },
    element("th", { role: "rowheader", scope: "row", title: member.id },
      element("span", { class: "name" }, member.name || shortened(member.id)), " ",
      element("span", { class: "quiet" }, roles.filter(Boolean).join(", "))),
    cell("State", ...state(member)),
    cell("Lag", lag(member), member.lag_s > 1 ? "warning" : undefined),
    cell("Disk", ...disk(member)),
    cell("IPFS", member.ipfs, ["down", "full"].includes(member.ipfs) ? "error" : undefined),
    cell("Pinset", member.pinset?.verdict ?? "not compared", PINSET_LEVELS[member.pinset?.verdict ?? "none"]),
    cell("Version", member.implementation === "go" ? `Go ${member.version}` : member.version),
    cell("Used", space(member.used_bytes)),
    cell("Free", space(member.free_bytes)),
    problem(member),
  );
}

function state({ is_reachable: isReachable, not_ready: notReady }) {
  if (!isReachable) return ["no response", "state error"];
  if (notReady) return [notReady === "loading" ? "loading" : "no contact", "state warning"];
  return ["responds", "state ok"];
}

function space(bytes) {
  return typeof bytes === "number" ? size(bytes) : undefined;
}

const PINSET_LEVELS = { differs: "error", none: "quiet" };

function disk({ disk: fill, is_disk_low: isLow, is_disk_slow: isSlow }) {
  if (fill === "full") return [fill, "error"];
  if (isSlow) return ["slow", "warning"];
  return isLow ? ["low", "warning"] : [fill];
}

function problem({ problem: current, last_failure: earlier, last_failure_s: agoS }) {
  if (current || !earlier) return element("td", { role: "cell", class: "problem" }, current);
  return element("td", { role: "cell", class: "quiet" }, `${duration(agoS)} ago: ${earlier}`);
}

function lag({ lag_entries: entries, lag_s: seconds }) {
  if (entries === null) return undefined;
  if (entries === 0) return "none";
  return counted(entries, "entry", "entries") + (seconds ? `, ${duration(seconds)}` : "");
}

/** Return the number of pins in each state, and what this peer's IPFS daemon fetches now. */
export function pins({ pins: { total, queued, failed, error, pinning } }) {
  const states = [["in total", total], ["waiting here", queued], ["failed here", failed]];
  return [
    element("dl", { class: "states" }, ...states.map(([name, value]) =>
      element("div", { class: name === "failed here" && value > 0 ? "error" : undefined },
        element("dt", {}, name), element("dd", {}, count(value))))),
    error ? element("p", { class: "problem" }, error) : undefined,
    element("p", { class: "quiet" }, pinning.length ? "Being pinned here now:" : "Nothing is being pinned here."),
    element("ul", { class: "pinning" }, ...pinning.map(pinningItem)),
  ];
}

function pinningItem({ cid, name, blocks }) {
  return element("li", {},
    element("span", { class: "name" }, name || "unnamed"),
    element("span", { class: "quiet" }, blocks === null ? "" : counted(blocks, "block")),
    element("code", {}, cid));
}

/** Return the events, the newest first. */
export function events({ events: all, time }) {
  if (all.length === 0) return [element("p", { class: "quiet" }, "None since this peer started.")];
  return [element("ol", {}, ...all.toReversed().map((event) =>
    element("li", { class: event.level },
      moment(event.time, time),
      element("span", { class: "component" }, event.component),
      element("span", { class: "text" },
        event.level === "info" ? "" : element("strong", {}, `${event.level}: `), event.text))))];
}

function moment(time, now) {
  return element("time", { datetime: time }, clock(time, new Date(now)));
}
