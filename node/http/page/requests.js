// Requests to the peer that serves the page.

const ANSWER_MS = 10_000;
const BLOCK_MS = 100_000; // The peer may search the network for a block.

function send(path, parameters, method, signal) {
  // Without a user and password, which the page's own URL may contain, and fetch() refuses.
  const url = new URL(path, location.origin + location.pathname);
  url.search = new URLSearchParams(parameters);
  return fetch(url, { method, cache: "no-store", signal });
}

/** Return the kind of a pin's content, such as "folder". Return null if the peer cannot read its root block. */
export async function kindOf(cid) {
  const response = await send(`ipfs/${cid}`, { format: "car" }, "HEAD", AbortSignal.timeout(BLOCK_MS));
  return response.headers.get("x-ipfs-kind");
}

/** Return the text of the answer. Throw an error with the peer's message and status if it refuses. */
export async function getText(path, parameters = [], signal = AbortSignal.timeout(ANSWER_MS)) {
  const response = await send(path, parameters, "GET", signal);
  const text = await response.text();
  if (!response.ok) throw Object.assign(new Error(JSON.parse(text).message), { status: response.status });
  return text;
}

/** Return the JSON value in the answer. */
export async function get(path, parameters) {
  return JSON.parse(await getText(path, parameters));
}

/** Return the item at the percent-encoded `path`, with a page of its entries if it is a folder. */
export async function getListing(path, page, signal) {
  const limited = AbortSignal.any([signal, AbortSignal.timeout(BLOCK_MS)]);
  return JSON.parse(await getText(`ipfs/${path}`, { format: "json", ...page }, limited));
}

/** Return the peer's message in an error of a request, or "" if the peer did not respond. */
export function refusal(error) {
  // Browsers word a refused connection differently, and none says more than "no response".
  return ["TypeError", "TimeoutError", "SyntaxError"].includes(error.name) ? "" : error.message;
}
