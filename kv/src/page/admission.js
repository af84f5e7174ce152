// The work that the servers admit and refuse, and the memory that they hold for clients.

function showAdmission() {
  const { admitted, refused, charged } = state.data.admission;
  const table = (label, columns, rows) => h("article", { class: "panel group list" },
    h("table", { "aria-label": label },
      h("thead", {}, h("tr", {}, h("th", { scope: "col" }, label),
        columns.map((name) => h("th", { scope: "col", class: "number" }, name)))),
      h("tbody", {}, rows.map(([name, ...texts]) => h("tr", {}, h("td", {}, name),
        texts.map((text) => h("td", { class: "number" }, text)))))));
  const work = Object.entries(refused)
    .map(([name, count]) => [name, name in admitted ? amount(admitted[name]) : NOTHING, amount(count)]);
  const memory = Object.entries(charged).map(([name, size]) => [name, bytes(size)]);
  show(byId("admission"), work.length > 0 && [
    h("div", { class: "heading" }, h("h2", {}, "Admission"),
      h("p", { class: "muted" }, "Sums of all servers. The commands are those of the last minute.")),
    h("div", { class: "pair" },
      table("Work", ["Admitted", "Refused"], work), table("Memory for clients", ["Charged"], memory)),
  ]);
}
