// The map of the shards, and the moves under way.

// Up to this many shards, each is a labelled box. More are painted.
const MAX_BOXES = 64;
// Most moves that are listed. The others are counted.
const MAX_MOVES = 5;
// Up to this many groups, each has its colour on the painted map. More would hide the trouble.
const MAX_COLOURS = 8;

// Each shard with its owner and its trouble.
function allShards() {
  const { owners, moves, not_served, pins } = state.data;
  const shards = (owners ?? [])
    .flatMap(([owner, length]) => Array(length).fill(owner))
    .map((owner, number) => ({ number, owner }));
  for (const move of moves) Object.assign(shards[move.shard] ?? {}, { move });
  for (const number of not_served) shards[number].unserved = true;
  for (const number of pins ?? []) shards[number].pinned = true;
  return shards;
}

function describeShard({ number, owner, move, unserved, pinned }) {
  const place = move ? `moving from group ${move.from} to group ${move.to}`
    : owner ? `group ${owner}` : "no owner";
  const { width, bars } = state.data.loads;
  const load = width === 1 && !unserved ? `, ${bytes(bars[number][0])}, ${amount(bars[number][1])} keys/s` : "";
  return `Shard ${number}: ${place}${pinned ? ", pinned" : ""}${unserved ? ", not served" : ""}${load}`;
}

function showShards() {
  const shards = allShards();
  const isDense = shards.length > MAX_BOXES;
  byId("dense-map").hidden = !isDense;
  if (isDense) paint(shards);
  show(byId("map"), !isDense && (shards.length
    ? h("ol", { class: "boxes" }, shards.map(shardBox))
    : h("p", { class: "muted" }, "The controllers have not said which group owns which shard.")));
  const pointed = isDense && shards[state.pointed];
  show(byId("shards-note"), pointed ? describeShard(pointed) : [
    state.data.moves.length > 0 && h("span", { class: "key moving" }, "moving"),
    shards.some((shard) => shard.unserved && !shard.move) && h("span", { class: "key unserved" }, "not served"),
    state.data.config !== null && `configuration ${state.data.config}`,
  ]);
  showLoads(shards);
  showMoves();
}

function shardBox(shard) {
  const { number, owner, move, unserved, pinned } = shard;
  const classes = ["box", move ? "moving" : unserved && "unserved", !owner && "unowned"];
  return h(
    "li",
    { class: classes.filter(Boolean).join(" "), style: tinted(owner), title: describeShard(shard) },
    h("b", {}, String(number), pinned && h("small", {}, " pinned")),
    h("span", {}, move ? `${move.from} → ${move.to}` : owner ? `group ${owner}` : "no owner"),
    unserved && h("span", { class: "unseen" }, "not served"),
  );
}

// The squares of the dense map: as large as lets them fit into a strip.
function layout(count) {
  const width = byId("dense-map").clientWidth;
  const side = Math.max(3, Math.min(22, Math.floor(Math.sqrt((width * 150) / count))));
  const columns = Math.max(1, Math.floor(width / side));
  return { width, side, columns, height: Math.ceil(count / columns) * side };
}

function paint(shards) {
  const canvas = byId("dense-map");
  const { width, side, columns, height } = layout(shards.length);
  canvas.style.height = `${height}px`;
  canvas.width = width * devicePixelRatio;
  canvas.height = height * devicePixelRatio;
  canvas.setAttribute("aria-label", `Map of ${shards.length} shards. Arrow keys point at one, Enter picks its group.`);
  const pen = canvas.getContext("2d");
  pen.scale(devicePixelRatio, devicePixelRatio);
  const style = getComputedStyle(canvas);
  const [bad, warn, tone, line, ink, accent] = ["--bad", "--amber", "--tone", "--line", "--ink", "--accent"]
    .map((name) => style.getPropertyValue(name));
  const corner = (number) => [(number % columns) * side, Math.floor(number / columns) * side];
  const isCrowded = state.data.groups.length - 1 > MAX_COLOURS;
  const filled = side - (side > 9 ? 2 : side > 3 ? 1 : 0);
  for (const { number, owner, move, unserved } of shards) {
    const isPlain = state.chosen ? owner !== state.chosen : isCrowded;
    pen.globalAlpha = isPlain && !move && !unserved ? 0.14 + 0.09 * (owner % 3) : 1;
    const own = isCrowded ? accent : `oklch(${tone} ${hue(owner)})`;
    pen.fillStyle = move ? warn : unserved ? bad : owner ? own : line;
    pen.fillRect(...corner(number), filled, filled);
  }
  if (state.pointed === null) return;
  Object.assign(pen, { globalAlpha: 1, strokeStyle: ink, lineWidth: 2 });
  pen.strokeRect(...corner(state.pointed), filled, filled);
}

function point(at) {
  const count = sum(state.data.owners.map(([, length]) => length));
  const number = at(layout(count));
  state.pointed = number !== null && number >= 0 && number < count ? number : null;
  showShards();
}

const choosePointed = () => choose(allShards()[state.pointed]?.owner ?? null);
byId("dense-map").addEventListener("pointermove", ({ offsetX, offsetY }) =>
  point(({ side, columns }) =>
    Math.floor(offsetY / side) * columns + Math.min(columns - 1, Math.floor(offsetX / side))));
byId("dense-map").addEventListener("pointerleave", () => point(() => null));
byId("dense-map").addEventListener("blur", () => point(() => null));
byId("dense-map").addEventListener("click", choosePointed);
byId("dense-map").addEventListener("keydown", (event) => {
  if (event.key === "Enter") return choosePointed();
  if (!event.key.startsWith("Arrow") || event.altKey) return;
  event.preventDefault();
  point(({ columns }) => {
    const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[event.key];
    return state.pointed === null ? 0 : state.pointed + step;
  });
});

function showMoves() {
  const order = ["frozen", "copying", "releasing", "waiting"];
  const moves = [...state.data.moves].sort((a, b) => order.indexOf(a.phase) - order.indexOf(b.phase));
  const more = moves.length - MAX_MOVES;
  show(byId("moves"), moves.length > 0 && [
    h("h3", {}, `${plural(moves.length, "move")} under way`),
    h("ul", {}, moves.slice(0, MAX_MOVES).map(moveRow)),
    more > 0 && h("p", { class: "muted" }, `and ${more} more`),
  ]);
}

function moveRow({ shard, from, to, phase, copied, bytes: size, round, bytes_per_second: rate, left_ms: left }) {
  const share = { waiting: 0, releasing: 1 }[phase] ?? (size ? Math.min(1, copied / size) : 0);
  const progress = round > 0 ? `copied; catching up, round ${round}`
    : (size === null ? `${bytes(copied)} copied` : `${bytes(copied)} of ${bytes(size)} copied`)
      + (rate ? `, ${bytes(rate)}/s` : "")
      + (left === null ? "" : `, about ${duration(Math.max(left, 1000))} left`);
  const text = {
    waiting: `waiting, ${bytes(size)} to copy`,
    copying: progress,
    frozen: `${progress}; not served`,
    releasing: "arrived; the old copy is still kept",
  }[phase];
  const chip = (group) => h("span", { class: "chip", style: tinted(group) }, `group ${group}`);
  return h(
    "li",
    {},
    h("b", {}, `Shard ${shard}`),
    h("span", {}, chip(from), h("span", { class: "arrow muted" }, "→"), chip(to)),
    h("progress", { max: 1, value: share, "aria-label": `Shard ${shard}` }),
    h("span", { class: "muted" }, text),
  );
}
