/**
 * The documentation site, built from the Markdown and served below a path as on GitHub Pages. Its links are checked.
 * Chromium searches it, and opens every page at a phone's width and at 1,400 pixels, where no example may scroll.
 */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { after, before, suite, test, type TestContext } from 'node:test';
import { run } from '../support/child.ts';
import { Page, withoutBrowser } from '../support/http/browser.ts';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const BASE = '/project/';
const GENERATOR = path.join(ROOT, 'site/node_modules/vitepress/bin/vitepress.js');
const BUILD_MS = 900_000;
const TYPES: Record<string, string> = {
  '.css': 'text/css',
  '.html': 'text/html',
  '.js': 'text/javascript',
  '.svg': 'image/svg+xml',
};
const PAGES = readdirSync(path.join(ROOT, 'docs'), { recursive: true, encoding: 'utf8' })
  .filter(file => file.endsWith('.md'))
  .map(file => ({
    url: `${BASE}docs/${file.replace('README.md', 'index.md').replace(/md$/, 'html')}`,
    markdown: readFileSync(path.join(ROOT, 'docs', file), 'utf8'),
  }));
const skip = withoutBrowser || (!existsSync(GENERATOR) && 'run npm ci --prefix site');

suite('the documentation site', { skip }, () => {
  const output = temporaryDirectory({ after });
  const missed: string[] = [];
  let origin: string;

  function fileAt(pathname: string): string | undefined {
    const file = path.join(
      output,
      decodeURIComponent(pathname.slice(BASE.length)),
      pathname.endsWith('/') ? 'index.html' : '',
    );
    return pathname.startsWith(BASE) && existsSync(file) && statSync(file).isFile() ? file : undefined;
  }

  const server = http.createServer((request, response) => {
    const file = fileAt(new URL(request.url!, origin).pathname);
    if (file === undefined && request.url !== '/favicon.ico') missed.push(request.url!);
    response.writeHead(file === undefined ? 404 : 200, {
      'content-type': TYPES[path.extname(file ?? '')] ?? 'text/plain',
    });
    response.end(file && readFileSync(file));
  });

  before(async () => {
    const options = { cwd: path.join(ROOT, 'site'), env: { ...process.env, SITE_BASE: BASE }, deadlineMs: BUILD_MS };
    const { code, stdout, stderr } = await run(
      { after },
      process.execPath,
      [GENERATOR, 'build', '--outDir', output],
      options,
    );
    assert.equal(code, 0, stdout + stderr);
    await once(server.listen(0, '127.0.0.1'), 'listening');
    origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  });
  after(() => server.close().closeAllConnections());

  async function open(t: TestContext, width: number): Promise<Page> {
    const page = await Page.open(t);
    await page.resize({ width, height: 800 });
    t.after(() => assert.deepEqual([page.complaints, missed], [[], []]));
    return page;
  }

  async function visit(page: Page, url: string): Promise<void> {
    await page.visit(origin + url);
    const isMounted = `location.pathname === '${url}' && !!document.querySelector('#app')?.__vue_app__`;
    await page.becomes(isMounted, `${url} is loaded`);
  }

  test('every link and anchor resolves, the sidebar reaches every page, and nothing loads from another host', () => {
    const dead: string[] = [];
    const reached = new Set<string>();
    const names = readdirSync(output, { recursive: true, encoding: 'utf8' }).filter(file => file.endsWith('.html'));
    for (const name of names) {
      const html = readFileSync(path.join(output, name), 'utf8');
      for (const [, tag, link] of html.matchAll(/<(a|img|link|script) [^>]*?(?:href|src)="([^"]*)"/g)) {
        const url = new URL(link!, origin + BASE + name);
        if (url.protocol === 'data:' || (url.origin !== origin && tag === 'a')) continue;
        const file = url.origin === origin ? fileAt(url.pathname) : undefined;
        const id = decodeURIComponent(url.hash.slice(1));
        const target = file !== undefined && id !== '' ? readFileSync(file, 'utf8') : '';
        const hasAnchor = id === '' || target.includes(` id="${id}"`) || target.includes(` name="${id}"`);
        if (file === undefined || !hasAnchor) dead.push(`${name}: ${link}`);
        if (name === 'docs/tutorial.html') reached.add(url.pathname.replace(/\/$/, '/index.html'));
      }
    }
    assert.deepEqual(dead, []);
    const unlisted = PAGES.filter(({ url }) => !reached.has(url) && !url.includes('/design-rules/'));
    assert.deepEqual(
      unlisted.map(({ url }) => url),
      [],
    );
  });

  test('a search finds an option, and opens its section', async t => {
    const page = await open(t, 1280);
    await visit(page, BASE);
    await page.evaluate("document.querySelector('#local-search button').click()");
    await page.becomes("document.activeElement?.id === 'localsearch-input'", 'the search has opened');
    await page.type('cancelGraceMs');
    const result = `document.querySelector('#localsearch-list a[href$="reference/client-rules.html#timing-options"]')`;
    await page.becomes(`${result} !== null`, 'the reference is a result');
    await page.evaluate(`${result}.click()`);
    await page.becomes("document.title.startsWith('Client rules')", 'the reference has opened');
    await page.shows(/These are all timing options/);
  });

  test('in a window of 1,400 pixels, no example scrolls, only very long lines wrap, and prose stays narrow', async t => {
    const page = await open(t, 1400);
    const problemsOfPage = `(() => {
      const all = selector => [...document.querySelectorAll('.vp-doc ' + selector)];
      const report = (what, elements) => elements.map(({ textContent }) => what + ': ' + textContent.slice(0, 40));
      const wraps = line => line.offsetHeight > 1.5 * parseFloat(getComputedStyle(line).lineHeight);
      return [
        ...report('scrolls', all('pre').filter(block => block.scrollWidth > block.clientWidth)),
        ...report('wraps', all('pre .line').filter(line => line.textContent.length <= 120 && wraps(line))),
        ...report('too wide', all('p').filter(paragraph => paragraph.offsetWidth > 800)),
      ];
    })()`;
    const problems: string[] = [];
    let blocks = 0;
    for (const url of [BASE, `${BASE}CONTRIBUTING.html`, ...PAGES.map(({ url }) => url)]) {
      await visit(page, url);
      for (const problem of await page.evaluate<string[]>(problemsOfPage)) problems.push(`${url} ${problem}`);
      blocks += await page.evaluate<number>("document.querySelectorAll('.vp-doc pre').length");
    }
    assert.deepEqual(problems, []);
    assert.ok(blocks >= 500, `${blocks} code blocks`);
  });

  test('on a phone, every page draws its diagrams and charts, and fits the screen', async t => {
    const width = 390;
    const page = await open(t, width);
    const drawn = `[...document.querySelectorAll('.diagram > svg[aria-roledescription]:not([aria-roledescription=error]), .vp-doc img')]
      .filter(picture => picture.naturalWidth !== 0).length`;
    let total = 0;
    for (const { url, markdown } of PAGES) {
      await visit(page, url);
      const count = markdown.match(/^```mermaid$|^!\[/gm)?.length ?? 0;
      await page.becomes(`${drawn} === ${count}`, `${url} shows ${count} pictures`);
      assert.equal(await page.evaluate('document.documentElement.scrollWidth'), width, url);
      total += count;
    }
    assert.ok(total >= 8, `${total} pictures`);
  });
});
