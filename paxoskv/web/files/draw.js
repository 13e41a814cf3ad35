// Updates elements to match a view, and touches only those that differ. Focus, selection, scrolling and typed text
// survive. Strings become only text nodes, so a key cannot inject markup. All of them pass through `escape`.

const SVG = "http://www.w3.org/2000/svg";
const description = Symbol("what an element was made from");
// Control characters and direction marks. Line breaks, tabs, and the joiners of emoji and of some scripts are harmless.
const INVISIBLE = /(?![\n\t\u200c\u200d])[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu;

// Describe an element. `key` identifies it when siblings move. `on...` are listeners. False and null are omitted.
export function h(tag, attributes, ...children) {
  const { key = null, ...rest } = attributes ?? {};
  return { tag, key, attributes: rest, children: children.flat(Infinity).filter(isThere) };
}

export function draw(parent, ...children) {
  fill(parent, children.flat(Infinity).filter(isThere));
}

function isThere(child) {
  return child !== null && child !== undefined && child !== false && child !== "";
}

function fill(parent, children) {
  const keys = new Set(children.map((child) => child.key ?? null));
  const keyed = new Map();
  for (const node of [...parent.childNodes]) {
    const key = node[description]?.key ?? null;
    if (key === null) continue;
    if (keys.has(key)) keyed.set(key, node);
    else node.remove();
  }
  let next = parent.firstChild;
  for (const child of children) {
    const old = child.key ? keyed.get(child.key) : next;
    const node = old && fits(old, child) ? old : make(child, parent);
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
    if (child.tag) update(node, child);
    else write(node, escape(String(child)));
  }
  while (next) {
    const gone = next;
    next = next.nextSibling;
    gone.remove();
  }
}

// Spell out what could hide or reverse text, as the node spells the bytes of keys and values.
function escape(text) {
  return text.replace(INVISIBLE, (character) => {
    const code = character.codePointAt(0).toString(16);
    return code.length <= 2 ? `\\x${code.padStart(2, "0")}` : `\\u{${code}}`;
  });
}

function write(node, text) {
  if (node.data !== text) node.data = text;
}

function fits(node, child) {
  const old = node[description];
  return child.tag ? old?.tag === child.tag && old.key === child.key : node.nodeType === Node.TEXT_NODE;
}

function make(child, parent) {
  if (!child.tag) return document.createTextNode("");
  const space = child.tag === "svg" ? SVG : parent.namespaceURI;
  const node = document.createElementNS(space, child.tag);
  node[description] = { tag: child.tag, key: child.key, attributes: {} };
  return node;
}

function update(node, child) {
  const old = node[description].attributes;
  for (const name of Object.keys(old)) if (!(name in child.attributes)) set(node, name, null);
  for (const [name, value] of Object.entries(child.attributes)) if (old[name] !== value) set(node, name, value);
  fill(node, child.children);
  // Typing changes only the property, so compare with that. A <select> needs its options first.
  const { value } = child.attributes;
  if (value !== undefined && node.value !== value) node.value = value;
  node[description] = child;
}

function set(node, name, value) {
  if (name.startsWith("on")) node[name] = value;
  else if (name === "value") return;
  else if (value === null || value === undefined || value === false) node.removeAttribute(name);
  else node.setAttribute(name, value === true ? "" : value);
}
