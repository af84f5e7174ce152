// The plots of rates and latencies. Pointer and arrow keys move one cursor through all of them.

const PLOT = { height: 132, left: 48, right: 6, top: 8, bottom: 20 };

// The minutes that the plots show: fewer while the servers have less to tell.
function shownMinutes() {
  const { reads, period_ms } = state.data.plots;
  const first = reads.findIndex((rate) => rate !== null);
  const known = first < 0 ? 0 : (reads.length - first) * period_ms;
  return [1, 2].find((minutes) => known <= minutes * 60000) ?? 5;
}

const shownPeriods = () => (shownMinutes() * 60000) / state.data.plots.period_ms;

function showPlots() {
  const plots = state.data.plots;
  const latency = (of) => [["median", of.p50], ["p99", of.p99]];
  const rates = [["reads", plots.reads], ["writes", plots.writes]];
  if (plots.failures.some(Boolean)) rates.push(["failed", plots.failures.map((rate) => rate || null)]);
  const draw = (width) => show(
    byId("plots"),
    plot("Requests per second", rates, amount, width),
    plot("Write latency", latency(plots.write_time), micros, width),
    plot("Read latency", latency(plots.read_time), micros, width),
    plot("Disk sync", latency(plots.sync_time), micros, width),
  );
  // A plot is drawn in pixels, so that its text has the size of the page's.
  if (!byId("plots").firstChild) draw(300);
  draw(byId("plots").querySelector("svg").getBoundingClientRect().width);
}

// The smallest round number that is at least `most`, and whose half is round too.
function ceiling(most) {
  const power = 10 ** Math.floor(Math.log10(most));
  return [1, 2, 3, 4, 6, 8, 10].map((n) => n * power).find((n) => n >= most);
}

function plot(title, all, format, width) {
  const series = all.map(([name, values]) => [name, values.slice(-shownPeriods())]);
  const { end, period_ms } = state.data.plots;
  const last = series[0][1].length - 1;
  const at = Math.max(0, last - (state.cursor ?? 0));
  const most = Math.max(0, ...series.flatMap(([, values]) => values));
  const top = ceiling(Math.max(most, 2));
  const floor = PLOT.height - PLOT.bottom;
  const x = (n) => (PLOT.left + ((width - PLOT.left - PLOT.right) * n) / last).toFixed(1);
  const y = (value) => (floor - ((floor - PLOT.top) * value) / top).toFixed(1);

  const grid = (most ? [0, top / 2, top] : [0]).map((value) => [
    h("line", { class: "grid", x1: x(0), x2: x(last), y1: y(value), y2: y(value) }),
    h("text", { x: PLOT.left - 6, y: y(value), dy: 4, "text-anchor": "end" }, value ? format(value) : "0"),
  ]);
  const times = { 1: [0, 20, 40], 2: [0, 45, 90], 5: [0, 120, 240] }[shownMinutes()].map((seconds) => h(
    "text",
    { x: x(last - (seconds * 1000) / period_ms), y: PLOT.height - 4, "text-anchor": seconds ? "middle" : "end" },
    seconds ? `−${duration(seconds * 1000)}` : "now",
  ));
  const lines = series.map(([, values], n) => {
    // A period without a value interrupts the line. A single value becomes a dot.
    const stretches = [[]];
    values.forEach((value, i) => (value === null ? stretches.push([]) : stretches.at(-1).push(i)));
    const drawn = stretches.filter((stretch) => stretch.length);
    const through = (stretch) => `M${stretch.map((i) => `${x(i)},${y(values[i])}`).join("L")}h0`;
    const below = (stretch) => `${through(stretch)}V${floor}H${x(stretch[0])}z`;
    return [
      n === 0 && h("path", { class: "area", d: drawn.map(below).join("") }),
      h("path", { class: `line series-${n}`, d: drawn.map(through).join("") }),
    ];
  });
  const cursor = state.cursor !== null && [
    h("line", { class: "cursor", x1: x(at), x2: x(at), y1: PLOT.top, y2: floor }),
    series.map(([, values], n) => values[at] !== null
      && h("circle", { class: `point series-${n}`, cx: x(at), cy: y(values[at]), r: 3 })),
  ];
  const time = clock(end - (last - at) * period_ms);
  const readout = series.map(([name, values]) => `${name} ${format(values[at])}`).join(", ");
  return h(
    "figure",
    { class: "panel plot" },
    h(
      "figcaption",
      {},
      h("h3", {}, title, state.cursor !== null && h("span", { class: "muted" }, time)),
      h("p", {}, series.map(([name, values], n) =>
        h("span", { class: `key series-${n}` }, h("b", {}, format(values[at])), ` ${name}`))),
    ),
    h(
      "svg",
      {
        height: PLOT.height, tabindex: 0, role: "slider", "aria-label": title, "data-key": title,
        "aria-valuemin": 0, "aria-valuemax": last, "aria-valuenow": at,
        "aria-valuetext": `${time}: ${readout}`,
      },
      grid, times, lines, cursor,
      !most && h("text", { x: x(last / 2), y: floor / 2, "text-anchor": "middle" }, "none in this time"),
    ),
  );
}

function moveCursor(to) {
  const last = shownPeriods() - 1;
  state.cursor = to === null ? null : Math.max(0, Math.min(last, Math.round(to)));
  showPlots();
}

byId("plots").addEventListener("pointermove", (event) => {
  const box = event.target.closest("svg")?.getBoundingClientRect();
  if (!box) return moveCursor(null);
  const share = (box.right - PLOT.right - event.clientX) / (box.width - PLOT.left - PLOT.right);
  moveCursor(share * (shownPeriods() - 1));
});
byId("plots").addEventListener("pointerleave", () => moveCursor(null));
byId("plots").addEventListener("focusout", (event) => {
  if (!byId("plots").contains(event.relatedTarget)) moveCursor(null);
});
byId("plots").addEventListener("keydown", (event) => {
  const steps = { ArrowLeft: 1, ArrowRight: -1, PageUp: 15, PageDown: -15, Home: 1e6, End: -1e6 };
  if (!(event.key in steps) || event.altKey) return;
  event.preventDefault();
  moveCursor((state.cursor ?? 0) + steps[event.key]);
});
