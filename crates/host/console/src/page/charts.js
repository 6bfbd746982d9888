// Charts of the last hour, as inline SVG. An interval without complete data is a shaded gap, never a zero.

import { errorMessage, get } from "./api.js";
import { fill, h, svg } from "./dom.js";
import { bytes, count, notice, rate, span } from "./show.js";

/** The height of a chart in SVG units. Its width is the number of points. */
const HEIGHT = 100;

/** The shortest time between two requests for the history, in milliseconds. */
const RELOAD_MS = 7000;

/** The periods that the charts can show, in minutes. They use the shortest that holds all data. */
const PERIODS = [10, 30, 60];

/** @typedef {{title: string, series: [string, string][], format: (value: number | null) => string, base: number}} Chart */

/** @type {Chart[]} */
const CHARTS = [
  { title: "Throughput", series: [["bytes_in", "in"], ["bytes_out", "out"]], format: (value) => rate(value, bytes), base: 1024 },
  { title: "Records in", series: [["records_in", ""]], format: (value) => rate(value), base: 1000 },
  { title: "Total consumer lag", series: [["lag", ""]], format: count, base: 1000 },
];

/** The runs of consecutive indexes for which `test` holds. @param {any[]} values @param {(value: any) => boolean} test */
function runs(values, test) {
  /** @type {number[][]} */
  const found = [];
  values.forEach((value, index) => {
    if (!test(value)) return;
    if (found.at(-1)?.at(-1) === index - 1) found.at(-1)?.push(index);
    else found.push([index]);
  });
  return found;
}

/** A round number of at least `peak`, in units that are powers of `base`. @param {number} peak @param {number} base */
function ceiling(peak, base) {
  let unit = 1;
  while (peak > 1000 * unit) unit *= base;
  return unit * ([1, 2, 5, 10, 20, 50, 100, 200, 500].find((step) => step * unit >= peak) ?? base);
}

/** A path through the known values. The zero-length step makes a single value a dot. @param {(number | null)[]} values @param {number} top */
const path = (values, top) => runs(values, (value) => value != null).map((run) =>
  `M${run.map((index) => `${index + 0.5} ${(HEIGHT * (1 - (values[index] ?? 0) / top)).toFixed(1)}`).join("L")}h0`).join("");

/** @param {number} time */
const clock = (time) => `${new Date(time).toISOString().slice(11, 19)} UTC`;

/** @param {Chart} chart @param {{points: any[], interval_ms: number}} history */
function draw({ title, series, format, base }, { points, interval_ms: interval }) {
  const minutes = (points.length * interval) / 60_000;
  const lines = series.map(([key]) => points.map((point) => point[key]));
  const bounds = series.map(([key]) => points.map((point) => point.at_least?.[key] ?? null));
  const peak = (/** @type {(number | null)[]} */ values) => Math.max(0, ...values.map((value) => value ?? 0));
  const top = ceiling(peak([...lines, ...bounds].flat()), base);
  const gaps = runs(lines[0], (value) => value == null);
  const missing = gaps.flat().length;
  const summary = missing === points.length ? "no data" : series.map(([, name], index) =>
    `${name} latest ${format(lines[index].at(-1))}, peak ${format(peak(lines[index]))}`.trim()).join("; ")
    + (missing > 0 ? `; no complete data for ${span(missing * interval)}` : "");

  const [legend, time] = [h("span", { class: "legend" }), h("span", null)];
  const cursor = svg("line", { class: "cursor", y1: 0, y2: HEIGHT });
  const select = (/** @type {number | null} */ at) => {
    const index = at ?? points.length - 1;
    const text = (/** @type {number} */ line) => (lines[line][index] != null ? format(lines[line][index])
      : bounds[line][index] != null ? `≥ ${format(bounds[line][index])}` : "no data");
    fill(legend, series.map(([, name], line) => h("span", { class: name && `key series-${line}` }, name && `${name} `, text(line))));
    fill(time, at != null && clock(points[index].time));
    for (const end of ["x1", "x2"]) cursor.setAttribute(end, `${at == null ? -9 : index + 0.5}`);
  };
  const pointermove = (/** @type {PointerEvent} */ event) => {
    const box = plot.getBoundingClientRect();
    select(Math.max(0, Math.min(points.length - 1, Math.floor((points.length * (event.clientX - box.left)) / box.width))));
  };
  const plot = svg("svg", { viewBox: `0 -2 ${points.length} ${HEIGHT + 4}`, preserveAspectRatio: "none", role: "img",
    "aria-label": `${title} in the last ${minutes} minutes: ${summary}`, pointermove, pointerleave: () => select(null) },
  gaps.map((run) => svg("rect", { class: "gap", x: run[0], y: 0, width: run.length, height: HEIGHT })),
  svg("path", { class: "grid", d: [0, HEIGHT / 2, HEIGHT].map((y) => `M0 ${y}H${points.length}`).join("") }),
  bounds.map((values, line) => svg("path", { class: `line bound series-${line}`, d: path(values, top) })),
  lines.map((values, line) => svg("path", { class: `line series-${line}`, d: path(values, top) })).reverse(), cursor);
  select(null);
  return h("figure", { class: "chart" }, h("figcaption", null, h("span", { class: "soft" }, title), legend),
    h("div", { class: "axis", "aria-hidden": "true" }, h("span", null, format(top)), time), plot,
    h("div", { class: "axis", "aria-hidden": "true" }, [`${minutes} min ago`, `${minutes / 2} min ago`, "now"].map((text) => h("span", null, text))));
}

/** Returns a function that gives the charts' element, and updates it in the background when that is due. */
export function charts() {
  const content = h("div");
  const section = h("section", { id: "history" }, h("h2", null, "History"), content);
  let due = 0;
  const load = async () => {
    due = Infinity;
    try {
      const history = await get("history");
      const hasData = (/** @type {any} */ point) => point.bytes_in != null || point.lag != null || point.at_least;
      const length = PERIODS.map((minutes) => (minutes * 60_000) / history.interval_ms)
        .find((length) => !history.points.slice(0, -length).some(hasData));
      history.points = history.points.slice(-(length ?? 0));
      const hasGaps = history.points.some((/** @type {any} */ point) => point.bytes_in == null || point.lag == null);
      const hasBounds = history.points.some((/** @type {any} */ point) => point.at_least);
      fill(content, h("div", { class: "charts" }, CHARTS.map((chart) => draw(chart, history))),
        hasGaps && h("p", { class: "soft footnote" }, "Shaded: no complete data, because a broker or partition was down, or a broker started later.",
          hasBounds && " Dotted: the sum of the other brokers.",
          history.missing_nodes.length > 0 && ` No history from node ${history.missing_nodes.join(", ")}.`));
    } catch (error) {
      fill(content, notice(errorMessage(error), true));
    }
    due = performance.now() + RELOAD_MS;
  };
  return () => {
    if (performance.now() >= due) void load();
    return section;
  };
}
