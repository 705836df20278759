/** Lets the user choose a restore point. */

import { h } from './dom.ts';
import { formatTime } from './words.ts';
import type { Page } from './section.ts';

const PRESETS_MS: Readonly<Record<string, number>> = {
  'A minute ago': 60_000,
  '10 minutes ago': 600_000,
  'An hour ago': 3_600_000,
  'A day ago': 86_400_000,
};

/** The initial value of each custom time input, keyed by field id. */
const customTimes = new Map<string, string>();

export interface ChosenPoint {
  /** The value for the node: a time or a log index. */
  readonly at: string | number;
  /** The labels for the user: a noun phrase, and the same with a preposition. */
  readonly text: string;
  readonly when: string;
}

/** Formats a time in the browser's time zone and names the zone, because the node's logs may use another one. */
export function zonedTime(time: string | number): string {
  const parts = new Intl.DateTimeFormat('en-GB', { timeZoneName: 'short' }).formatToParts(new Date(time));
  return `${formatTime(time)} ${parts.find(({ type }) => type === 'timeZoneName')!.value}`;
}

export const atTime = (ms: number): ChosenPoint => ({
  at: new Date(ms).toISOString(),
  text: zonedTime(ms),
  when: `at ${zonedTime(ms)}`,
});
export const atEntry = (entry: ChosenPoint['at'], text: string, when = text): ChosenPoint => ({
  at: entry,
  text,
  when,
});

/** Formats a time for a `datetime-local` input: local time, to the millisecond. */
const toInputValue = (ms: number): string =>
  new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, -1);

interface RestorePointField {
  readonly id: string;
  readonly label: string;
  readonly chosen: ChosenPoint | undefined;
  /** Adds a "Now" option, whose value is undefined. */
  readonly hasPresent: boolean;
  /** Labels a button that confirms a custom time. Without that button, every digit that the user types counts as a change. */
  readonly action?: string;
  readonly choose: (point: ChosenPoint | undefined) => void;
}

export function restorePointField(
  { id, label, chosen, hasPresent, action, choose }: RestorePointField,
  page: Page,
): HTMLElement {
  const pick = ({ target }: { readonly target: HTMLInputElement }): void => {
    const { value } = target;
    target.value = '';
    customTimes.delete(id);
    if (value === 'now') return choose(undefined);
    if (PRESETS_MS[value] !== undefined) return choose(atTime(Date.now() - PRESETS_MS[value]));
    const ms = typeof chosen?.at === 'string' ? Date.parse(chosen.at) : Date.now();
    customTimes.set(id, toInputValue(ms));
    // Without a button, the time that the field shows is the one in effect.
    if (action === undefined) choose(atTime(ms));
    page.redraw();
    document.getElementById(`${id}-time`)!.focus();
  };
  const applyCustomTime = (): void => {
    const ms = new Date(document.querySelector<HTMLInputElement>(`#${id}-time`)!.value).getTime();
    if (!Number.isNaN(ms)) choose(atTime(Math.min(ms, Date.now())));
  };
  const enter = (event: KeyboardEvent): void => {
    if (event.key === 'Enter') applyCustomTime();
  };
  const isTyped = customTimes.has(id);
  return h(
    'span.field',
    {},
    h('label', { for: id }, label),
    h(
      'select',
      { id, onchange: pick },
      h('option', { value: '' }, chosen?.text ?? (hasPresent ? 'Now' : 'Choose a restore point')),
      hasPresent && chosen !== undefined && h('option', { value: 'now' }, 'Now'),
      ...Object.keys(PRESETS_MS).map(name => h('option', { value: name }, name)),
      h('option', { value: 'other' }, 'Custom time …'),
    ),
    isTyped &&
      h('input', {
        id: `${id}-time`,
        type: 'datetime-local',
        step: 0.001,
        value: customTimes.get(id),
        'aria-label': 'Custom time',
        ...(action === undefined ? { onchange: applyCustomTime } : { onkeydown: enter }),
      }),
    isTyped && action !== undefined && h('button', { type: 'button', onclick: applyCustomTime }, action),
  );
}
