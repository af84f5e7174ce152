// The groups with their members. A large cluster has a tile for each group, and tables only for
// those that are in trouble or asked for.

// Most groups whose tables are shown at once.
const MAX_TABLES = 8;
// Findings that say nothing of one server's health: they concern many alike.
const GENERAL = new Set(["tls", "host", "build", "certificate"]);

function showGroups() {
  const { groups, findings } = state.data;
  const own = findings.filter((finding) => !GENERAL.has(finding.check));
  const troubled = new Set(own.flatMap((finding) => finding.servers));
  const health = (group) => {
    const found = own.filter((finding) => finding.group === group.id);
    return found.some((f) => f.severity === "critical") ? "bad" : found.length ? "warn" : "good";
  };
  const wanted = byId("filter").value.trim().toLowerCase();
  const matching = groups.filter((group) => (/^\d+$/.test(wanted)
    ? group.id === Number(wanted)
    : [groupName(group.id), ...group.servers.map((server) => server.address)]
      .some((text) => text.toLowerCase().includes(wanted))));

  const isLarge = groups.length > MAX_TABLES;
  const rank = (group) => (group.id === state.chosen ? -1 : ["bad", "warn", "good"].indexOf(health(group)));
  const urgent = matching.filter((group) => !isLarge || wanted || rank(group) < 2);
  if (isLarge) urgent.sort((a, b) => rank(a) - rank(b));
  const more = urgent.length - MAX_TABLES;
  show(byId("overview"), isLarge && matching.length > 0 && h(
    "div",
    { class: "panel overview" },
    h("div", { class: "tiles", role: "toolbar", "aria-label": "Groups" },
      matching.map((group) => tile(group, health(group), troubled, matching))),
    h("p", { class: "muted legend" },
      [["leader", "leader"], ["follower", "follower"], ["troubled", "in trouble"], ["down", "down"]]
        .map(([kind, name]) => h("span", {}, h("i", { class: `dot ${kind}` }), name)),
      h("span", {}, more > 0 ? `${urgent.length} groups to show; the first ${MAX_TABLES} are below.`
        : "Pick a group to see its members.")),
  ));
  show(
    byId("groups"),
    urgent.slice(0, MAX_TABLES).map((group) => card(group, health(group), troubled)),
    !matching.length && h("p", { class: "muted" }, "No group has this number or address."),
  );
}

function dot(server, troubled) {
  const isTroubled = troubled.has(server.address) || !["leader", "follower"].includes(server.role);
  const kind = server.role === "down" ? "down" : isTroubled ? "troubled" : server.role;
  return h("i", { class: `dot ${kind}` });
}

// Tab stops at one tile only; arrow keys lead to the others.
function tile(group, health, troubled, all) {
  const stop = all.find((other) => other.id === state.chosen) ?? all[0];
  const roles = group.servers.map((server) => server.role).join(", ");
  return h(
    "button",
    {
      type: "button", class: `tile ${health}`, "data-key": `tile ${group.id}`, "data-group": group.id,
      tabindex: group === stop ? 0 : -1, "aria-pressed": String(group.id === state.chosen),
      "aria-label": `${groupName(group.id)}: ${roles}`,
    },
    h("b", {}, group.id === 0 ? "ctrl" : String(group.id)),
    h("span", {}, group.servers.map((server) => dot(server, troubled))),
  );
}

function card(group, health, troubled) {
  const facts = group.id === 0 ? [] : [
    group.left ? "has left, and still holds data" : `shards ${group.shards || "none"}`,
    group.keys !== null && `${amount(group.keys)} keys, ${bytes(group.bytes)}`,
    group.quota_percent > 0 && `${group.quota_percent} % of its quota`,
    group.reads !== null && `${amount(group.reads + group.writes)} requests/s`,
  ];
  const columns = [
    ["Node"], ["Address"], ["Role"],
    ["Lag", "number", "Entries that it lacks or has not applied"],
    ["Sync", "number", "Median time of a sync of its log, in the last five minutes"],
    ["To leader", "number extra", "Time of a round trip to the leader"],
    ["On disk", "number extra"], ["Free", "number"], ["Memory", "number extra"],
    ["Charged", "number extra", "Memory that it holds for clients"],
    ["Work", "number extra", "Commands that wait for admission / that it refused in the last minute"],
    ["Up for", "number extra"], ["Build", "number extra"],
  ];
  return h(
    "article",
    { class: `panel group ${health}` },
    h(
      "header",
      {},
      h("h3", { class: group.id > 0 && "chip", style: tinted(group.id) }, groupName(group.id)),
      !group.has_leader && h("span", { class: "pill bad" }, "no leader"),
      present([...facts, group.term !== null && `term ${group.term}`])
        .map((fact) => h("span", { class: "muted fact", title: fact }, fact)),
    ),
    h(
      "table",
      { "aria-label": groupName(group.id) },
      h("thead", {}, h("tr", {}, columns.map(([name, kind = null, title = null]) =>
        h("th", { scope: "col", class: kind, title }, name)))),
      h("tbody", {}, group.servers.map((server) => memberRow(server, troubled))),
    ),
    [["Any Redis client", group.redis_proxy], ["Redis Cluster clients", group.redis_cluster]]
      .map(([clients, addresses]) => addresses.length > 0 && h("p", { class: "ports" },
        h("span", { class: "muted" }, `${clients}: `), addresses.join(", "))),
  );
}

function memberRow(server, troubled) {
  const cell = (text, kind = "", title = null) => h("td", { class: `number ${kind}`, title }, text);
  const { charged, work } = server;
  const silence = server.silent_ms > 1000 ? `silent for ${duration(server.silent_ms)}: ` : "";
  return h(
    "tr",
    { class: server.role === "down" && "down" },
    h("td", {}, String(server.node ?? "?")),
    h("td", { class: "address", title: [server.address, ...server.site ?? []].filter(Boolean).join(" · ") },
      server.address, server.site?.[0] ? h("span", { class: "muted" }, ` ${server.site[0]}`) : null),
    h("td", { class: server.role === "leader" && "leads" }, dot(server, troubled), server.role,
      server.sick ? h("span", { class: "muted" }, ` disk ${server.sick}`) : null),
    cell(server.role === "leader" ? NOTHING : amount(server.lag)),
    server.error === null ? [
      cell(micros(server.sync)), cell(micros(server.round_trip), "extra"),
      cell(bytes(server.disk), "extra"), cell(bytes(server.free)),
      cell(bytes(server.memory), "extra"),
      cell(charged ? bytes(charged[0]) : NOTHING, "extra", charged ? charged.map(bytes).join(" of ") : null),
      cell(work ? work.map(amount).join(" / ") : NOTHING, "extra",
        work ? `${work[0]} waiting, ${work[1]} refused` : null),
      cell(duration(server.uptime_ms), "extra"), cell(server.build ?? NOTHING, "extra"),
    ] : [
      h("td", { class: "why extra", colspan: 9, title: server.error }, silence + server.error),
      h("td", { class: "why narrow", colspan: 2, title: server.error }, "no answer"),
    ],
  );
}

function choose(group) {
  state.chosen = state.chosen === group ? null : group;
  showShards();
  showGroups();
}

byId("filter").addEventListener("input", showGroups);
byId("overview").addEventListener("click", (event) => {
  const group = event.target.closest(".tile")?.dataset.group;
  if (group) choose(Number(group));
});
byId("overview").addEventListener("keydown", (event) => {
  const tiles = [...byId("overview").querySelectorAll(".tile")];
  const columns = tiles.filter((other) => other.offsetTop === tiles[0].offsetTop).length;
  const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[event.key];
  if (!step || event.altKey) return;
  event.preventDefault();
  tiles[tiles.indexOf(event.target) + step]?.focus();
});
