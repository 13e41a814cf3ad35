// A curve of the last minutes, with its latest value as the headline. Point at it, or use the arrow keys, to go back.

import { h } from "./draw.js";
import { duration } from "./format.js";
import { changed, model } from "./model.js";

const WIDTH = 300;
const HEIGHT = 100;

// series: one or two of {name, values}. tell: formats a value. stepS: the interval between values. Returns null if
// there are no values.
export function chart(title, tell, series, stepS) {
  const { length } = series[0].values;
  if (series.every(({ values }) => values.every((value) => value === null))) return null;
  const looksAt = model.pointed?.title === title ? Math.min(model.pointed.at, length - 1) : null;
  const at = looksAt ?? length - 1;
  const look = (index) => {
    model.pointed = index === null ? null : { title, at: Math.min(length - 1, Math.max(0, index)) };
    changed();
  };
  const point = ({ clientX, currentTarget }) => {
    const box = currentTarget.querySelector("svg").getBoundingClientRect();
    look(Math.round(((clientX - box.left) / box.width) * (length - 1)));
  };
  const step = (event) => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!by) return;
    event.preventDefault();
    look(at + by);
  };
  const leave = () => look(null);
  const top = round(Math.max(...series.flatMap(({ values }) => values)));
  const agoS = (length - 1 - at) * stepS;
  return h(
    "figure",
    {
      key: title,
      class: "chart",
      tabindex: "0",
      onkeydown: step,
      onblur: leave,
      onpointermove: point,
      onpointerleave: leave,
    },
    h("figcaption", {}, title),
    h(
      "p",
      { class: "now" },
      series.map((one, index) => headline(one, index, at, tell)),
      agoS > 0 && h("small", {}, `${duration(agoS)} ago`),
    ),
    h("div", { class: "plot" }, picture(series, top, looksAt), h("span", { class: "top" }, tell(top))),
    h("p", { class: "axis" }, h("span", {}, `${duration((length - 1) * stepS)} ago`), h("span", {}, "now")),
  );
}

function headline({ name, values }, index, at, tell) {
  const value = values[at] ?? null;
  return h(
    "span",
    {},
    value === null ? "–" : tell(value),
    name && [" ", h("small", { class: index ? "second" : "first" }, name)],
  );
}

function picture(series, top, looksAt) {
  const { length } = series[0].values;
  const x = (index) => (length > 1 ? (index / (length - 1)) * WIDTH : WIDTH);
  const y = (value) => HEIGHT - (value / top) * HEIGHT;
  const [first, second] = series.map(({ values }) => curve(values, x, y));
  const line = (x1, x2, y1, y2, more) => h("line", { x1, x2, y1, y2, ...more });
  return h(
    "svg",
    { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" },
    line(0, WIDTH, 0, 0),
    line(0, WIDTH, HEIGHT, HEIGHT),
    second ? h("path", { class: "second", d: second }) : h("path", { class: "area", d: area(series[0].values, x, y) }),
    h("path", { d: first }),
    looksAt !== null && line(x(looksAt), x(looksAt), 0, HEIGHT, { class: "cursor" }),
  );
}

// Lines between neighbours that are known; a value alone is a dot.
function curve(values, x, y) {
  return values
    .map((value, index) => {
      if (value === null) return "";
      const begins = index === 0 || values[index - 1] === null;
      return `${begins ? "M" : "L"}${x(index).toFixed(1)} ${y(value).toFixed(1)}${begins ? "h0.01" : ""}`;
    })
    .join("");
}

function area(values, x, y) {
  if (values.some((value) => value === null) || values.length < 2) return "";
  return `M0 ${HEIGHT}${curve(values, x, y).replace("M", "L")}L${WIDTH} ${HEIGHT}Z`;
}

// Round up to 1, 2 or 5 times a power of ten, so that small changes keep the scale.
function round(value) {
  if (!(value > 0)) return 1;
  const unit = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].find((times) => times * unit >= value) * unit;
}
