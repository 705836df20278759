/** Drives the web console in Chromium. With PICTURES=DIRECTORY, `fits` also writes screenshots. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { load } from '../builds/packages.ts';
import { withoutBrowser, type Page } from './browser.ts';

const SCREENS = {
  phone: { width: 390, height: 844 },
  laptop: { width: 1280, height: 800 },
  large: { width: 2560, height: 1300 },
} as const;

export const HTTP: { readonly http: { readonly address: string } } = { http: { address: '127.0.0.1:0' } };
export const options: { readonly skip: string | false } = { skip: withoutBrowser };
/** The modifier key in Chromium's protocol. */
export const CONTROL = 2;

/** The source of axe-core, which finds accessibility problems. */
const axeSource = async (): Promise<string> => (await load<{ default: { source: string } }>('axe-core')).default.source;

/** The page must not overflow at any size, and must pass axe-core in light and dark mode. */
export async function fits(page: Page, name: string): Promise<void> {
  if (await page.evaluate('window.axe === undefined')) await page.evaluate(`${await axeSource()};undefined`);
  for (const [size, screen] of Object.entries(SCREENS)) {
    for (const isDark of [false, true]) {
      await page.resize({ ...screen, isDark });
      const width = await page.evaluate<number>('document.documentElement.scrollWidth');
      assert.ok(width <= screen.width, `${name}, ${size}: the page is ${width} wide`);
      if (size === 'laptop') {
        const found = await page.evaluate('axe.run().then(({ violations }) => JSON.stringify(violations, null, 1))');
        assert.equal(found, '[]', `${name}${isDark ? ', dark' : ''}`);
      }
      const folder = process.env['PICTURES'];
      if (folder === undefined) continue;
      writeFileSync(path.join(folder, `${name}-${size}-${isDark ? 'dark' : 'light'}.png`), await page.picture());
    }
  }
}

/** Focuses the first button or link with this text, and presses Enter. */
export async function choose(page: Page, text: string): Promise<void> {
  const isThere = `[...document.querySelectorAll('button, a, summary')].find(({ innerText }) => innerText.includes(${JSON.stringify(text)}))`;
  await page.becomes(`${isThere} !== undefined`, `there is a button "${text}"`);
  await page.evaluate(`${isThere}.focus()`);
  await page.press('Enter');
}

/** Chooses an option of a list, as a user would. */
export async function select(page: Page, selector: string, value: string): Promise<void> {
  const list = `document.querySelector(${JSON.stringify(selector)})`;
  await page.evaluate(`${list}.value = ${JSON.stringify(value)}; ${list}.dispatchEvent(new Event('change'))`);
}

/** Replaces the text of the SQL editor. */
export async function typeSql(page: Page, text: string): Promise<void> {
  await page.evaluate('document.querySelector("#sql").focus()');
  await page.press('a', CONTROL);
  await page.type(text);
}

export async function runSql(page: Page, text: string): Promise<void> {
  await typeSql(page, text);
  await page.press('Enter', CONTROL);
}

export async function allowChanges(page: Page): Promise<void> {
  await page.shows(/Allow changes/);
  await page.evaluate('document.querySelector("#changes").click()');
}

/** Waits until the open dialog offers its action, and confirms it. */
export async function confirmDialog(page: Page): Promise<void> {
  await page.becomes('document.querySelector("#confirm:enabled") !== null', 'the dialog offers its action');
  await page.evaluate('document.querySelector("#confirm").focus()');
  await page.press('Enter');
}
