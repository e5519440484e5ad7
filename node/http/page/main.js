// Asks the peer for `GET /raft/overview` and `GET /raft/history` again and again, and shows the answers.

import { Charts } from "./charts.js";
import { element, replace } from "./elements.js";
import { get, refusal } from "./requests.js";
import { showNewest, suggestHolders } from "./search.js";
import * as sections from "./sections.js";
import { clock, visible } from "./text.js";
import { showUsage } from "./usage.js";

const POLL_MS = 2000;
const STALE_MS = 6000;

const SECTIONS = ["headline", "problems", "leader", "tolerance", "members", "checks", "notes", "pins", "events"];

const charts = new Charts();
const pauseButton = document.getElementById("pause");
let answer = null; // The latest overview.
let answeredAt = performance.now();
let failure = "";
let wasPaused = false; // Since the latest answer.

async function poll() {
  try {
    const overview = await get("raft/overview");
    charts.update(await get("raft/history"), overview);
    answer = overview;
    answeredAt = performance.now();
    failure = "";
    wasPaused = false;
    showAnswer();
  } catch (error) {
    failure = refusal(error);
  }
}

function showAnswer() {
  for (const name of SECTIONS) replace(name, sections[name](answer));
  suggestHolders(answer);
  showNewest(answer);
  showUsage();
  replace("commits", charts.commits());
  replace("latency", charts.latency());
  document.getElementById("content").hidden = false;
}

/** Show whether the data is current. */
function showState() {
  const isPaused = pauseButton.getAttribute("aria-pressed") === "true";
  const isStale = performance.now() - answeredAt > STALE_MS || (!answer && failure !== "");
  const state = isPaused ? "paused" : isStale ? "stale" : answer ? "live" : "loading";
  document.body.dataset.state = state;
  replace("stale", state === "stale" ? staleNotice() : []);
  if (answer) replace("copies", sections.copies(answer, state === "live" && !wasPaused));
  const peer = answer?.peername || "this peer";
  const symbol = { ok: "", warning: "⚠ ", error: "✕ " };
  if (answer) {
    const time = clock(answer.time, new Date(answer.time));
    replace("source", [`as ${peer} sees it, ${state === "live" ? "live" : `at ${time}`}`]);
    const [level] = state === "stale" ? ["error"] : sections.condition(answer);
    document.title = `${symbol[level]}${visible(peer)}: cluster status`;
  }
}

function staleNotice() {
  const peer = answer?.peername || "The peer";
  const reason = failure ? `${peer} cannot answer: ${failure}.` : `${peer} does not respond.`;
  const age = answer ? ` Everything below is from ${clock(answer.time, new Date(answer.time))}.` : "";
  return [
    element("strong", {}, reason),
    `${age} This page continues as soon as it gets an answer.`,
  ];
}

pauseButton.addEventListener("click", () => {
  const isPaused = pauseButton.getAttribute("aria-pressed") !== "true";
  pauseButton.setAttribute("aria-pressed", isPaused);
  if (!isPaused) answeredAt = performance.now();
  wasPaused = true;
  showState();
});

setInterval(showState, 500);
for (;;) {
  if (pauseButton.getAttribute("aria-pressed") !== "true") await poll();
  showState();
  await new Promise((resolve) => setTimeout(resolve, POLL_MS));
}
