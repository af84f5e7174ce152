// The summary, the warnings, the controls, and the requests that keep the page live.

// Most warnings that are shown before the viewer asks for all.
const MAX_FINDINGS = 4;
// Time limit of a request for the data, and the pause after one that failed.
const PATIENCE_MS = 30000;
const RETRY_MS = 2000;

function showAll() {
  byId("main").hidden = false;
  showSummary();
  showFindings();
  showPlots();
  showShards();
  showIndexes();
  showAdmission();
  showAutopilot();
  showGroups();
}

function showVerdict(kind, text) {
  show(byId("verdict"), h("span", { class: `pill ${kind}` }, text));
  document.title = `${text} · Holdfast`;
}

function showSummary() {
  const { groups, findings, owners, not_served, moves, plots, level, backup, archive, at } = state.data;
  const critical = findings.filter((finding) => finding.severity === "critical").length;
  const warnings = findings.length - critical;
  const counts = [critical > 0 && `${critical} critical`, warnings > 0 && plural(warnings, "warning")];
  showVerdict(critical ? "bad" : warnings ? "warn" : "good", present(counts).join(", ") || "Healthy");

  const servers = groups.flatMap((group) => group.servers);
  const shards = sum((owners ?? []).map(([, length]) => length));
  const stores = groups.filter((group) => group.id > 0);
  const figure = (name, value, note, kind = null) =>
    h("div", { class: kind }, h("dt", {}, name), h("dd", {}, value, note && h("small", {}, note)));
  const share = (name, good, all, kind) => (all
    ? figure(name, String(good), `of ${all}`, good < all && kind)
    : figure(name, NOTHING, null));
  const [reads, writes] = [plots.reads.at(-1), plots.writes.at(-1)];
  const moving = new Set(moves.map((move) => move.shard));
  const onlyMoving = not_served.every((shard) => moving.has(shard));
  const [saved, savedAt] = archive === null ? ["Last backup", backup] : ["Archived until", archive];
  const isDated = typeof savedAt === "number";
  const isLate = findings.some((finding) => finding.check === "archive");
  show(
    byId("summary"),
    share("Servers up", servers.filter((server) => server.error === null).length, servers.length, "warn"),
    share("Groups with a leader", stores.filter((group) => group.has_leader).length, stores.length, "bad"),
    share("Shards served", shards - not_served.length, shards, onlyMoving ? "warn" : "bad"),
    figure("Keys", amount(sum(stores.map((group) => group.keys))), bytes(sum(stores.map((group) => group.bytes)))),
    figure("Requests", amount(reads === null ? null : reads + writes), "per second"),
    figure(saved, isDated ? duration(at - savedAt) : savedAt ?? NOTHING, isDated && "ago", isLate && "warn"),
  );
  show(byId("updated"), level !== null && `feature level ${level} · `, `as of ${clock(at)}`);
}

function showFindings() {
  const { findings } = state.data;
  const shown = state.allFindings ? findings : findings.slice(0, MAX_FINDINGS);
  show(byId("findings"), findings.length > 0 && h(
    "div",
    { class: "panel findings" },
    h("ul", {}, shown.map(findingRow)),
    findings.length > MAX_FINDINGS && h(
      "button",
      { type: "button", class: "more", "data-key": "more", "aria-expanded": String(state.allFindings) },
      state.allFindings ? "Show fewer" : `Show all ${findings.length}`,
    ),
  ));
}

function findingRow({ severity, check, servers, problem, remedy, command }) {
  const key = `${check} ${servers[0]} ${command}`;
  const kind = severity === "critical" ? "bad" : "warn";
  return h(
    "li",
    {},
    h("span", { class: `pill ${kind}` }, severity),
    h("div", {}, h("p", { class: "problem" }, problem), h("p", { class: "muted" }, remedy)),
    h(
      "div",
      { class: "command" },
      h("code", {}, command),
      h("button", { type: "button", "data-key": key, "aria-label": `Copy ${command}` },
        state.copied === key ? "Copied" : "Copy"),
    ),
  );
}

// Without HTTPS a browser has no `navigator.clipboard`, but it copies a selection.
async function copy(button) {
  const code = button.previousSibling;
  getSelection().selectAllChildren(code);
  const written = await navigator.clipboard?.writeText(code.textContent).then(() => true, () => false);
  if (!written && !document.execCommand("copy")) return;
  state.copied = button.dataset.key;
  showFindings();
  setTimeout(() => {
    state.copied = null;
    showFindings();
  }, 1500);
}

byId("findings").addEventListener("click", ({ target }) => {
  if (target.matches(".command button")) copy(target);
  if (target.matches(".more")) {
    state.allFindings = !state.allFindings;
    showFindings();
  }
});

function showFailure(error) {
  document.body.classList.toggle("stale", error !== null);
  const shown = state.data ? ` Below is what it said at ${clock(state.data.at)}.` : "";
  show(byId("offline"), error !== null && h("p", { class: "offline" },
    `This server does not answer (${error.message}).${shown} Any other server has the same page.`));
  if (error) showVerdict("bad", "Not connected");
}

// A page that is paused or hidden asks for nothing, so it costs the cluster nothing.
async function keepLive() {
  for (;;) {
    let pause = 250;
    if (!state.data || !(state.paused || document.hidden)) {
      try {
        // An address with a password in it is no base for a request.
        const address = new URL("cluster.json", location.origin + location.pathname);
        const reply = await fetch(address, { cache: "no-store", signal: AbortSignal.timeout(PATIENCE_MS) });
        if (!reply.ok) throw new Error(`status ${reply.status}`);
        const data = await reply.json();
        if (!state.paused || !state.data) state.data = data;
        showFailure(null);
        showAll();
        pause = data.pause_ms;
      } catch (error) {
        showFailure(error);
        pause = RETRY_MS;
      }
    }
    await new Promise((resume) => setTimeout(resume, pause));
  }
}

const THEMES = ["system", "light", "dark"];
const systemIsDark = matchMedia("(prefers-color-scheme: dark)");
let theme = "system";

function setTheme(name) {
  theme = THEMES.includes(name) ? name : "system";
  const isDark = theme === "system" ? systemIsDark.matches : theme === "dark";
  document.documentElement.classList.toggle("dark", isDark);
  byId("theme").textContent = `Theme: ${theme}`;
  if (state.data) showShards();
}

// A browser may refuse its storage. The theme then lasts as long as the page.
function storage(use) {
  try {
    return use(localStorage);
  } catch {
    return null;
  }
}

byId("theme").addEventListener("click", () => {
  setTheme(THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length]);
  storage((store) => store.setItem("theme", theme));
});
systemIsDark.addEventListener("change", () => setTheme(theme));
byId("pause").addEventListener("click", () => {
  state.paused = !state.paused;
  byId("pause").textContent = state.paused ? "Resume" : "Pause";
  document.body.classList.toggle("paused", state.paused);
});
addEventListener("resize", () => {
  if (!state.data) return;
  showPlots();
  showShards();
});
addEventListener("keydown", (event) => {
  if (event.key === "/" && event.target !== byId("filter") && !event.ctrlKey && !event.metaKey) {
    event.preventDefault();
    byId("filter").focus();
  }
  if (event.key === "Escape" && state.data) choose(null);
});

setTheme(storage((store) => store.getItem("theme")));
keepLive();
