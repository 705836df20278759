/** Creates DOM elements and updates them in place. Values become text or attributes, and are never parsed as HTML. */

/** The attribute that the user toggles on `details` elements. Redraws must preserve it. */
const USER_ATTRIBUTE = 'open';
const HANDLERS = ['onclick', 'onsubmit', 'onkeydown', 'oninput', 'onchange'] as const;

export type Child = Node | string | false | undefined | readonly Child[];

type FieldEvent = Event & { readonly target: HTMLInputElement };

interface Handlers {
  readonly onclick?: () => unknown;
  readonly onsubmit?: (event: SubmitEvent & { readonly target: HTMLFormElement }) => unknown;
  readonly onkeydown?: (event: KeyboardEvent) => unknown;
  readonly oninput?: (event: FieldEvent) => unknown;
  readonly onchange?: (event: FieldEvent) => unknown;
}

export type Attributes = Handlers &
  Readonly<Record<string, string | number | boolean | undefined | Handlers[keyof Handlers]>>;

type ElementOf<Tag extends string> = Tag extends `${infer Name}.${string}`
  ? ElementOf<Name>
  : Tag extends keyof HTMLElementTagNameMap
    ? HTMLElementTagNameMap[Tag]
    : HTMLElement;

/** Creates an element from `name` or `name.class`. Attributes and children that are undefined or false are omitted. */
export function h<Tag extends string>(tag: Tag, attributes: Attributes = {}, ...children: Child[]): ElementOf<Tag> {
  const [name, ...classes] = tag.split('.');
  const element = document.createElement(name!);
  if (classes.length > 0) element.setAttribute('class', classes.join(' '));
  for (const [key, value] of Object.entries(attributes)) {
    if (value === undefined || value === false) continue;
    if (typeof value === 'function') Object.assign(element, { [key]: value });
    else element.setAttribute(key, value === true ? '' : String(value));
  }
  element.append(...visibleChildren(children));
  return element as ElementOf<Tag>;
}

export const smallButton = (text: string, onclick: () => unknown, attributes: Attributes = {}): HTMLButtonElement =>
  h('button.small', { type: 'button', onclick, ...attributes }, text);

/** Returns a paging button. It uses `aria-disabled`, because a disabled button would lose the keyboard focus. */
export const pageButton = (text: string, isPossible: boolean, onclick: () => void): HTMLButtonElement =>
  smallButton(text, () => isPossible && onclick(), { 'aria-disabled': !isPossible && 'true' });

interface Pager {
  readonly range: string | false;
  /** The offsets of the neighboring pages; undefined if there is no such page. */
  readonly previous: number | undefined;
  readonly next: number | undefined;
  readonly go: (offset: number) => void;
}

/** Returns a pager: the row range and two buttons. */
export const rowPager = ({ range, previous, next, go }: Pager, attributes: Attributes = {}): HTMLElement =>
  h(
    'div.pager',
    attributes,
    h('span.quiet', { role: 'status' }, range),
    pageButton('Previous', previous !== undefined, () => go(previous!)),
    pageButton('Next', next !== undefined, () => go(next!)),
  );

/** Returns a label and its drop-down list. `options` are `[value, text]` pairs, and `choose` receives the new value as a string. */
export const labeledSelect = <Value extends string | number>(
  id: string,
  label: string,
  options: readonly (readonly [Value, string])[],
  chosen: Value,
  choose: (value: string) => void,
): Child => [
  h('label', { for: id }, label),
  h(
    'select',
    { id, onchange: ({ target }) => choose(target.value) },
    ...options.map(([value, text]) => h('option', { value, selected: value === chosen }, text)),
  ),
];

export const banner = (
  level: 'good' | 'plain' | 'warn' | 'bad',
  title: string,
  text: Child,
  attributes: Attributes = {},
): HTMLElement => h(`section.headline.${level}`, attributes, h('h1', {}, title), h('p.lead', {}, text));

export const fact = (name: string, value: Child): HTMLElement => h('div', {}, h('dt', {}, name), h('dd', {}, value));

export type Fact = readonly [name: string, value: Child];

export const factList = (rows: readonly Fact[]): HTMLElement =>
  h('dl.facts', {}, ...rows.map(([name, value]) => fact(name, value)));

function visibleChildren(children: readonly Child[]): (Node | string)[] {
  return children.flatMap(child =>
    Array.isArray(child) ? visibleChildren(child) : child ? (child as Node | string) : [],
  );
}

/**
 * Updates an element's children in place. Elements with the same tag and id are reused, so they keep the focus and any typed
 * text. The children of an element with the `data-own` attribute are left untouched.
 */
export function render(parent: Element, ...children: Child[]): void {
  const next = parent.cloneNode(false) as Element;
  next.append(...visibleChildren(children));
  syncChildren(parent, next);
}

function syncChildren(old: Node & ParentNode, next: Node): void {
  const before = [...old.childNodes];
  const after = [...next.childNodes];
  for (const [position, node] of after.entries()) {
    const existing = before[position];
    if (existing === undefined) old.append(node);
    else if (!isSameKind(existing, node)) existing.replaceWith(node);
    else if (node instanceof HTMLElement) syncElement(existing as HTMLElement, node);
    else if (existing.nodeValue !== node.nodeValue) existing.nodeValue = node.nodeValue;
  }
  for (const node of before.slice(after.length)) node.remove();
}

const isSameKind = (a: Node, b: Node): boolean => a.nodeName === b.nodeName && (a as Element).id === (b as Element).id;

function syncElement(old: HTMLElement, next: HTMLElement): void {
  // Once the user has clicked a checkbox, browsers ignore its `checked` attribute.
  if (old instanceof HTMLInputElement && old.type === 'checkbox') old.checked = next.hasAttribute('checked');
  const isNewlySelected = next.hasAttribute('selected') && !old.hasAttribute('selected');
  for (const { name } of [...old.attributes])
    if (!next.hasAttribute(name) && name !== USER_ATTRIBUTE) old.removeAttribute(name);
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  // Set the property too: once the user has chosen an option, browsers ignore the `selected` attribute.
  if (old instanceof HTMLOptionElement && isNewlySelected) old.selected = true;
  for (const handler of HANDLERS) Object.assign(old, { [handler]: next[handler] });
  if (!next.hasAttribute('data-own')) syncChildren(old, next);
}
