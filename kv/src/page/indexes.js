// The indexes for searches: their sizes and their backfills.

function showIndexes() {
  const { indexes = [] } = state.data;
  const columns = [
    ["Documents", (index) => amount(index.documents)],
    ["Failed", (index) => amount(index.failures)],
    ["Size", (index) => bytes(index.bytes)],
    ["Backfill", ({ backfill_percent: percent }) => (percent === null ? "done" : `${percent} %`)],
  ];
  const row = (index) => h("tr", {},
    h("td", { title: `${index.name}: ${index.prefixes.map((prefix) => `${prefix}*`).join(", ")}` }, index.name),
    columns.map(([, text]) => h("td", { class: "number" }, text(index))));
  show(byId("indexes"), indexes.length > 0 && [
    h("div", { class: "heading" }, h("h2", {}, "Indexes")),
    h("article", { class: "panel group list" }, h("table", { "aria-label": "Indexes" },
      h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Name"),
        columns.map(([name]) => h("th", { scope: "col", class: "number" }, name)))),
      h("tbody", {}, indexes.map(row)))),
  ]);
}
