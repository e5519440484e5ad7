// The charts of the last minutes. They are drawn as SVG paths in a box that the stylesheet stretches.

import { element, svg } from "./elements.js";
import { duration, rate } from "./text.js";

const WIDTH = 300;
const HEIGHT = 100;
const GAP_INTERVALS = 2; // A longer time without a sample interrupts the line.

/** Draws the peer's samples. It places them by the ages that the peer reports, and reads no clock. */
export class Charts {
  #history = null;
  // Only the leader measures commits. While the page is open, the overview tells a follower's page.
  #commitsOfLeader = new Map(); // By the time of the sample.

  /** Take the answers of `GET /raft/history` and `GET /raft/overview`. */
  update(history, { leader, id, writes }) {
    const known = this.#commitsOfLeader;
    if (leader !== null && leader.id !== id) known.set(history.samples.at(-1)?.time, writes.commit_p99_s);
    this.#commitsOfLeader = new Map(history.samples.map(({ time }) => [time, known.get(time)]));
    const samples = history.samples.map((sample) => ({
      ageS: sample.age_s,
      commits: sample.commits_per_s,
      commit: known.get(sample.time) ?? sample.commit_p99_s,
      fsync: sample.fsync_p99_s,
    }));
    this.#history = { samples, windowS: history.window_s, gapS: GAP_INTERVALS * history.interval_s };
  }

  /** Return the chart of commits per second. */
  commits() {
    return this.#chart([["commits", "applied here"]], rate, 10);
  }

  /** Return the chart of latencies. */
  latency() {
    return this.#chart([["commit", "commit"], ["fsync", "disk write"]], duration, 0.001);
  }

  /** Draw `series`: pairs of a measurement and its label. `text` formats values. */
  #chart(series, text, smallestTop) {
    const { samples, windowS, gapS } = this.#history;
    const highest = Math.max(0, ...series.flatMap(([key]) => samples.map((sample) => sample[key] ?? 0)));
    const top = roundedUp(Math.max(smallestTop, highest));
    const current = samples.findLast((sample) => sample.ageS <= gapS);
    const latest = series.map(([key, label]) => {
      const value = current?.[key] ?? null;
      return element("span", {},
        element("span", { class: `value ${key}` }, value === null ? "–" : text(value)), ` ${label}`);
    });
    return [
      element("p", { class: "latest" }, ...latest,
        element("span", { class: "top", "aria-hidden": "true" }, text(top))),
      svg("svg", {
        class: "plot", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img",
        "aria-label": `The last ${windowS / 60} minutes. Highest: ${text(highest)}.`,
      },
        svg("path", { class: "grid", d: `M0 0H${WIDTH}M0 ${HEIGHT / 2}H${WIDTH}M0 ${HEIGHT}H${WIDTH}` }),
        ...series.flatMap(([key]) => lines(this.#history, key, top)),
      ),
      element("p", { class: "axis", "aria-hidden": "true" },
        element("span", {}, `${windowS / 60} min ago`), element("span", {}, "now")),
    ];
  }
}

/** Return a line for each uninterrupted series of values, with the area below it. */
function lines({ samples, windowS, gapS }, key, top) {
  const runs = [];
  let previous = null;
  for (const sample of samples) {
    if (sample[key] === null) {
      previous = null;
      continue;
    }
    if (previous === null || previous.ageS - sample.ageS > gapS) runs.push([]);
    const x = WIDTH * (1 - sample.ageS / windowS);
    const y = HEIGHT * (1 - sample[key] / top);
    runs.at(-1).push([x.toFixed(2), y.toFixed(2)]);
    previous = sample;
  }
  return runs.flatMap((points) => {
    const line = points.map((point) => point.join(" ")).join("L");
    const [first, last] = [points[0][0], points.at(-1)[0]];
    return [
      svg("path", { class: `area ${key}`, d: `M${line}L${last} ${HEIGHT}L${first} ${HEIGHT}Z` }),
      svg("path", { class: `line ${key}`, d: `M${line}` }),
    ];
  });
}

/** Return a number with one or two digits that is at least `value`, for the top of a scale. */
function roundedUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 1.5, 2, 3, 4, 6, 8, 10].map((step) => step * power).find((step) => step >= value * 0.999999);
}
