// Numbers, durations and times as text.

const SECOND = 1000;
const DAY = 24 * 60 * 60 * SECOND;

/** Return a whole number with separators, or a dash if it is unknown. */
export function count(value) {
  return value === null ? "–" : value.toLocaleString("en");
}

/** Return `count` and the word in singular or plural. */
export function counted(value, singular, plural = `${singular}s`) {
  return `${count(value)} ${value === 1 ? singular : plural}`;
}

/** Return a size in decimal units, such as "5 B" or "1.2 MB". `node/api/sizes.py` has the same rule. */
export function size(bytes) {
  let [text, value] = [`${bytes} B`, bytes];
  for (const unit of ["kB", "MB", "GB", "TB", "PB", "EB"]) {
    if (Number(value.toFixed(1)) < 1000) break;
    value /= 1000;
    text = `${value.toFixed(1)}\u00a0${unit}`;
  }
  return text;
}

/** Return a rate with up to three digits. */
export function rate(value) {
  return value < 100 ? value.toFixed(1).replace(/\.0$/, "") : count(Math.round(value));
}

/** Return a duration in seconds as text for people, such as "1.2 s" or "3 h 5 min". */
export function duration(seconds) {
  if (seconds < 1) return `${Number((seconds * 1000).toPrecision(2))} ms`;
  if (seconds < 10) return `${Number(seconds.toFixed(1))} s`;
  if (seconds < 60) return `${Math.floor(seconds)} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 60) return `${minutes} min`;
  const hours = Math.floor(minutes / 60);
  if (hours < 24) return `${hours} h` + (minutes % 60 ? ` ${minutes % 60} min` : "");
  return counted(Math.floor(hours / 24), "day") + (hours % 24 ? ` ${hours % 24} h` : "");
}

/** Return the time of day in the reader's time zone, with the date if it is not within a day of `now`. */
export function clock(time, now) {
  const date = new Date(time);
  const day = { month: "short", day: "numeric" };
  const isRecent = Math.abs(now - date) < DAY;
  const timeOfDay = date.toLocaleTimeString("en-GB");
  return isRecent ? timeOfDay : `${date.toLocaleDateString("en-GB", day)}, ${timeOfDay}`;
}

/** Return the first and last characters of a long identifier. */
export function shortened(id) {
  return id.length > 16 ? `${id.slice(0, 6)}…${id.slice(-6)}` : id;
}

/** Return a user's text with escapes for control characters, marks of direction and bytes that are not UTF-8. */
export function visible(text) {
  const escaped = (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return text.replace(/[\p{Cc}\p{Cs}\p{Bidi_Control}]/gu, escaped);
}
