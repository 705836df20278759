/** Creates DOM elements and updates them in place. Values become text or attributes, and are never parsed as HTML. */

/** The attribute that the user toggles on `details` elements. Redraws must preserve it. */
const USER_ATTRIBUTE = 'open';
const HANDLERS = ['onclick', 'onsubmit', 'onkeydown', 'oninput', 'onchange'];

/**
 * Creates an element. Attributes and children that are undefined or false are omitted.
 *
 * @param {string} tag `name` or `name.class`
 * @param {Record<string, any>} attributes
 * @param {unknown[]} children
 */
export function h(tag, attributes = {}, ...children) {
  const [name, ...classes] = tag.split('.');
  const element = document.createElement(name);
  if (classes.length > 0) element.setAttribute('class', classes.join(' '));
  for (const [key, value] of Object.entries(attributes)) {
    if (value === undefined || value === false) continue;
    if (HANDLERS.includes(key)) element[key] = value;
    else element.setAttribute(key, value === true ? '' : String(value));
  }
  element.append(...visibleChildren(children));
  return element;
}

export const smallButton = (text, onclick, attributes = {}) =>
  h('button.small', { type: 'button', onclick, ...attributes }, text);

/** Returns a paging button. It uses `aria-disabled`, because a disabled button would lose the keyboard focus. */
export const pageButton = (text, isPossible, onclick) =>
  smallButton(text, () => isPossible && onclick(), { 'aria-disabled': !isPossible && 'true' });

/** Returns a pager: the row range and two buttons. `previous` and `next` are offsets, or undefined if there is no such page. */
export const rowPager = ({ range, previous, next, go }, attributes = {}) =>
  h(
    'div.pager',
    attributes,
    h('span.quiet', { role: 'status' }, range),
    pageButton('Previous', previous !== undefined, () => go(previous)),
    pageButton('Next', next !== undefined, () => go(next)),
  );

/** Returns a label and its drop-down list. `options` are `[value, text]` pairs, and `choose` receives the new value as a string. */
export const labeledSelect = (id, label, options, chosen, choose) => [
  h('label', { for: id }, label),
  h(
    'select',
    { id, onchange: ({ target }) => choose(target.value) },
    ...options.map(([value, text]) => h('option', { value, selected: value === chosen }, text)),
  ),
];

export const banner = (level, title, text, attributes = {}) =>
  h(`section.headline.${level}`, attributes, h('h1', {}, title), h('p.lead', {}, text));

export const fact = (name, value) => h('div', {}, h('dt', {}, name), h('dd', {}, value));

/** Returns a definition list for `[name, value]` pairs. */
export const factList = rows => h('dl.facts', {}, ...rows.map(([name, value]) => fact(name, value)));

const visibleChildren = children =>
  children.flat().filter(child => child !== undefined && child !== false && child !== '');

/**
 * Updates an element's children in place. Elements with the same tag and id are reused, so they keep the focus and any typed
 * text. The children of an element with the `data-own` attribute are left untouched.
 */
export function render(parent, ...children) {
  const next = parent.cloneNode(false);
  next.append(...visibleChildren(children));
  syncChildren(parent, next);
}

function syncChildren(old, next) {
  const before = [...old.childNodes];
  const after = [...next.childNodes];
  for (const [position, node] of after.entries()) {
    const existing = before[position];
    if (existing === undefined) old.append(node);
    else if (!isSameKind(existing, node)) existing.replaceWith(node);
    else if (node instanceof Element) syncElement(existing, node);
    else if (existing.data !== node.data) existing.data = node.data;
  }
  for (const node of before.slice(after.length)) node.remove();
}

const isSameKind = (a, b) => a.nodeName === b.nodeName && a.id === b.id;

function syncElement(old, next) {
  const isNewlySelected = next.hasAttribute('selected') && !old.hasAttribute('selected');
  for (const { name } of [...old.attributes])
    if (!next.hasAttribute(name) && name !== USER_ATTRIBUTE) old.removeAttribute(name);
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  // Set the property too: once the user has chosen an option, browsers ignore the `selected` attribute.
  if (old.nodeName === 'OPTION' && isNewlySelected) old.selected = true;
  for (const handler of HANDLERS) old[handler] = next[handler];
  if (!next.hasAttribute('data-own')) syncChildren(old, next);
}
