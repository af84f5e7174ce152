// Lanes of spans: transactions, keys, commands and fault sites, and the arrows between them.
const THICK = 13, THIN = 4;
const COLOURS = { Command: "read", Coordinator: "faint", Call: "commit", Lock: "write", Place: "open",
  Entry: "heal", Fault: "bad", Site: "bad" };

// Returns where the section ends.
function laySection(section, y) {
  const lanes = section.lanes.map(lane => {
    let h = 2;
    const tops = lane.rows.map(thin => { const top = y + h; h += thin ? THIN : THICK; return top; });
    const laid = { y, h: Math.max(h, THICK + 2), lane, tops };
    y += laid.h + 3;
    return laid;
  });
  lay.sections.push({ section, lanes });
  return y;
}
const heightOf = (lane, bar) => (lane.rows[bar.row] ? THIN : THICK) - 1;

function drawBar({ lane, tops }, bar) {
  const c = pen.body, top = tops[bar.row], h = heightOf(lane, bar);
  const paint = (from, colour) => {
    if (!shown(from, bar.to)) return;
    const [x, w] = span(from, bar.to, 2);
    c.fillStyle = ink.lane; c.fillRect(x, top, w, h);
    c.globalAlpha = bar.kind === "Place" ? 0.35 : bar.kind === "Call" ? 0.55 : 1;
    c.fillStyle = colour; c.fillRect(x, top, w > 3 ? w - 1 : w, h);
    if (bar.kind === "Place") hatch(c, x, top, w, h, colour, 6);
    c.globalAlpha = 1;
  };
  paint(bar.from, ink[COLOURS[bar.kind]]);
  const isOrphan = bar.orphaned !== undefined, isPale = bar.kind === "Place";
  if (isOrphan) paint(Math.max(bar.from, bar.orphaned), ink.bad);
  const [x, w] = span(bar.from, bar.to);
  c.font = font(10, isOrphan ? 650 : 400);
  const text = clipTo(c, bar.label, w - 6);
  if (text) label(c, text, x + 3, top + h / 2 + 0.5, isPale ? ink.ink : "#fff", isPale ? ink.lane : null);
}
function drawArrow(lanes, { waiter, by, at }) {
  if (!shown(at, at)) return;
  const end = ([lane, bar]) => ({ bar: lanes[lane].lane.bars[bar], tops: lanes[lane].tops });
  const [from, to] = [waiter, by].map(end), middle = it => it.tops[it.bar.row] + THICK / 2;
  const c = pen.body, x = X(at), down = Math.sign(middle(to) - middle(from)), tip = middle(to) - down * 5;
  c.strokeStyle = c.fillStyle = to.bar.orphaned === undefined ? ink.ink : ink.bad;
  c.lineWidth = 1.4;
  c.beginPath(); c.moveTo(x, middle(from)); c.lineTo(x, tip - down * 6); c.stroke();
  c.beginPath(); c.arc(x, middle(from), 3, 0, 7); c.fill();
  c.beginPath(); c.moveTo(x, tip); c.lineTo(x - 4.5, tip - down * 9); c.lineTo(x + 4.5, tip - down * 9); c.fill();
}
function drawSection({ section, lanes }) {
  const c = pen.body;
  for (const laid of lanes) {
    c.fillStyle = ink.lane; c.fillRect(GUTTER, laid.y, width - GUTTER, laid.h);
    for (const bar of laid.lane.bars) if (shown(bar.from, bar.to)) drawBar(laid, bar);
    c.font = font(11);
    gutter(c, laid.y, laid.h, clipTo(c, laid.lane.name, GUTTER - 14), 11, ink.ink);
  }
  section.arrows.forEach(arrow => drawArrow(lanes, arrow));
}

// The lines about what is under the pointer, as plain text; null outside these lanes.
function barAt(at, y) {
  for (const { section, lanes } of lay.sections) {
    const laid = within(lanes, y);
    if (!laid) continue;
    const { lane, tops } = laid, near = slack();
    const isHit = bar => bar.from - near <= at && at <= bar.to + near &&
      tops[bar.row] <= y && y <= tops[bar.row] + heightOf(lane, bar) + 1;
    const hit = lane.bars.filter(isHit).slice(-4);
    const waits = section.arrows.filter(({ waiter }) => lanes[waiter[0]] === laid && hit.includes(lane.bars[waiter[1]]));
    return [...hit.map(bar => bar.text), ...waits.map(arrow => "waits " + arrow.text), lane.name, ...lane.about];
  }
  return null;
}
