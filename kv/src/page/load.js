// The size and the load of each shard, and the hottest and largest keys.

function showLoads(shards) {
  const { width, bars } = state.data.loads;
  const name = (bar) => (width === 1 ? `shard ${bar}` : `one of the shards ${bar * width}–${(bar + 1) * width - 1}`);
  const chart = (title, column, text) => {
    const values = bars.map((bar) => bar[column]);
    const most = Math.max(...values);
    const gap = bars.length > 100 ? 0.2 : 0.08;
    return h(
      "div",
      {},
      h("h3", {}, title, h("span", { class: "muted" }, most > 0 ? `most: ${text(most)} in ${name(values.indexOf(most))}` : "none")),
      h("svg", { viewBox: `0 0 ${bars.length} 1`, preserveAspectRatio: "none", role: "img", "aria-label": title },
        values.map((value, bar) => {
          const height = Math.max(0.03, value / (most || 1));
          return h("rect", { x: bar, y: 1 - height, width: 1 - gap, height, style: tinted(shards[bar * width].owner) },
            h("title", {}, `${text(value)} in ${name(bar)}`));
        })),
    );
  };
  show(byId("loads"), bars.length > 0 && [chart("Size", 0, bytes), chart("Load", 1, (n) => `${amount(n)} keys/s`)]);
}

function keyTable(title, note, columns, rows) {
  return h(
    "article",
    { class: "panel group list" },
    h("header", {}, h("h3", {}, title), h("span", { class: "muted" }, note)),
    h("table", { "aria-label": title },
      h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Key"),
        columns.map(([name]) => h("th", { scope: "col", class: "number" }, name)))),
      h("tbody", {}, rows.map((row) => h("tr", {},
        h("td", { title: row.shown }, row.database > 0 && h("span", { class: "muted" }, `db ${row.database} `), row.shown),
        columns.map(([, text]) => h("td", { class: "number" }, text(row))))))),
  );
}

// The search reads every key, so it runs only when somebody asks.
byId("find-keys").addEventListener("click", async ({ target }) => {
  target.disabled = true;
  try {
    const address = new URL("keys.json", location.origin + location.pathname);
    const reply = await fetch(address, { cache: "no-store", signal: AbortSignal.timeout(PATIENCE_MS) });
    if (!reply.ok) throw new Error(`status ${reply.status}`);
    const { hottest, largest, searched_shards: searched } = await reply.json();
    show(
      byId("keys"),
      keyTable("Hottest", `in the seconds before ${clock(Date.now())}`,
        [["Reads/s", (row) => amount(row.reads)], ["Writes/s", (row) => amount(row.writes)]], hottest),
      keyTable("Largest", `${searched} of ${plural(allShards().length, "shard")} searched`,
        [["Size", (row) => bytes(row.bytes)]], largest),
    );
  } catch (error) {
    show(byId("keys"), h("p", { class: "muted" }, `The search has failed (${error.message}).`));
  }
  target.disabled = false;
});
