// The autopilot: its spares, what it waits for, and its last decisions.

function showAutopilot() {
  const pilot = state.data.autopilot;
  if (!pilot) return show(byId("autopilot"));
  const { mode, spares, log } = pilot;
  const note = mode === "off" ? "off; kvctl autopilot on starts it"
    : `${mode === "dry" ? "dry run" : "on"}; replaces a member after ${duration(pilot.replace_after_ms)}`;
  const lines = [
    pilot.waits.map(({ group, text }) => ["warn", "waits", `${groupName(group)}: ${text}`]),
    pilot.missing.map(({ group, address, for_ms }) =>
      ["warn", "missing", `${groupName(group)}: ${address}, for ${duration(for_ms)}`]),
    pilot.copies.map(({ group, address }) => ["good", "copying", `${groupName(group)}: to ${address}`]),
    pilot.drains.map(({ machine, ends_in_ms: left, groups }) =>
      ["", groups?.length === 0 ? "drained" : "draining", `${machine}${left === null ? "" : `, for another ${duration(left)}`}`]),
  ].flat().slice(0, 12);
  const spareRow = ({ address, program, zone, machine, disk_bytes: disk, obstacle }) => h("tr", {},
    [program === "ctrler" ? `${address} (controller)` : address, zone ?? NOTHING, machine, bytes(disk), obstacle ?? "ready"]
      .map((text) => h("td", { title: text }, text)));
  const panel = (title, ...content) =>
    h("article", { class: "panel group list" }, h("header", {}, h("h3", {}, title)), content);
  show(
    byId("autopilot"),
    h("div", { class: "heading" }, h("h2", {}, "Autopilot"), h("p", { class: "muted" }, note)),
    (mode !== "off" || spares.length > 0) && h(
      "div",
      { class: "pair" },
      panel(plural(spares.length, "spare"), spares.length > 0 && h("table", { "aria-label": "Spares" },
        h("thead", {}, h("tr", {}, ["Address", "Zone", "Machine", "Disk", "State"].map((name) => h("th", { scope: "col" }, name)))),
        h("tbody", {}, spares.slice(0, 12).map(spareRow)))),
      panel("Decisions", h("ul", {},
        lines.map(([kind, name, text]) => h("li", {}, h("span", { class: `pill ${kind}` }, name), h("span", {}, text))),
        [...log].reverse().map(({ at_ms: at, text, dry }) =>
          h("li", {}, h("span", { class: "muted" }, clock(at)), h("span", {}, dry ? `(dry run) ${text}` : text))))),
    ),
  );
}
