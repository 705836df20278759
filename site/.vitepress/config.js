/** Builds the repository's Markdown as a site. The pages are written for GitHub, so this adapts VitePress to them. */

import { cpSync, existsSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { slug } from 'github-slugger';
import { defineConfig } from 'vitepress';

const SITE = fileURLToPath(new URL('..', import.meta.url));
const ROOT = path.dirname(SITE);
/** The site's path on its server, such as `/dqlite-node/`. */
const BASE = process.env.SITE_BASE ?? '/';
/** The files other than pages that the manual links to, by their paths in the repository. */
const linkedFiles = new Set();

const read = file => readFileSync(path.join(ROOT, file), 'utf8');
const titleOf = page => /^# (.*)$/m.exec(read(page))[1].replaceAll('`', '');
const pageName = file => file.replace(/(?<=^|\/)README\.md\b/, 'index.md');

/** Returns the pages that some Markdown links to. */
function pagesIn(markdown, directory) {
  const links = [...markdown.matchAll(/\]\(([^)#]+\.md)\)/g)];
  return [...new Set(links.map(([, link]) => path.posix.join(directory, link)))];
}

/** The sidebar follows the index of the manual. */
function sidebar() {
  const itemOf = page => ({ text: titleOf(page), link: `/${pageName(page)}` });
  const children = page => {
    const directory = `${page.replace(/\.md$/, '')}/`;
    const pages = pagesIn(read(page), path.posix.dirname(page)).filter(other => other.startsWith(directory));
    return pages.length === 0 ? {} : { items: pages.map(itemOf), collapsed: true };
  };
  const [, ...sections] = read('docs/README.md').split(/^## /m);
  return sections.map((section, position) => ({
    text: section.slice(0, section.indexOf('\n')),
    collapsed: position > 0,
    items: pagesIn(section, 'docs').map(page => ({ ...itemOf(page), ...children(page) })),
  }));
}

/** Browsers download some of these files instead of showing them, unless they are served as text. */
const copyName = file => `files/${file}.txt`;

/** Points a link at the page or the copy of the file that it names. */
function adaptLink(token, page) {
  const href = token.attrGet('href');
  if (/^(?:[a-z]+:|#)/.test(href)) return;
  const file = path.posix.join(path.posix.dirname(page), href.split('#')[0]);
  if (/^(?:docs\/.*|[A-Z]+)\.md$/.test(file)) return token.attrSet('href', pageName(href));
  if (!existsSync(path.join(ROOT, file)) || !statSync(path.join(ROOT, file)).isFile()) {
    throw new Error(`${page}: the link ${href} names no file`);
  }
  linkedFiles.add(file);
  token.attrSet('href', BASE + copyName(file));
  token.attrSet('target', '_self');
}

function adaptCode(token, page) {
  // No grammar exists for hex dumps.
  if (token.info.startsWith('hex')) token.info = 'text';
  // The theme styles only fenced code. The API reference has indented examples from doc comments.
  if (token.type !== 'code_block') return;
  token.type = 'fence';
  token.info = page.startsWith('docs/reference/api/') ? 'ts' : 'text';
}

function adaptMarkdown(markdown) {
  markdown.core.ruler.push('repository', ({ tokens, env }) => {
    const links = tokens.flatMap(({ children }) => children ?? []).filter(({ type }) => type === 'link_open');
    for (const link of links) adaptLink(link, env.relativePath);
    for (const token of tokens) adaptCode(token, env.relativePath);
  });
  const { fence } = markdown.renderer.rules;
  markdown.renderer.rules.fence = (tokens, index, ...rest) => {
    const { info, content } = tokens[index];
    if (info === 'mermaid') return `<MermaidDiagram source="${encodeURIComponent(content)}" />`;
    return fence(tokens, index, ...rest);
  };
}

export default defineConfig({
  title: 'dqlite-node',
  description: JSON.parse(read('package.json')).description,
  base: BASE,
  srcDir: ROOT,
  srcExclude: ['.github', 'deploy', 'dist', 'examples', 'scripts', 'site', 'src', 'test'].map(name => `${name}/**`),
  outDir: path.join(SITE, 'dist'),
  rewrites: pageName,
  markdown: { anchor: { slugify: slug }, attrs: { disable: true }, config: adaptMarkdown },
  themeConfig: {
    nav: [
      { text: 'Tutorial', link: '/docs/tutorial' },
      { text: 'Manual', link: '/docs/' },
      { text: 'Changelog', link: '/CHANGELOG' },
    ],
    sidebar: sidebar(),
    outline: [2, 3],
    search: { provider: 'local', options: { detailedView: true } },
  },
  vite: {
    // The pages are outside this directory, so they cannot find its dependencies.
    resolve: { alias: [{ find: /^vue(?=$|\/server-renderer$)/, replacement: path.join(SITE, 'node_modules/vue') }] },
    // The search index and Mermaid are large, but are loaded on demand.
    build: { chunkSizeWarningLimit: 4000 },
  },
  buildEnd({ outDir }) {
    for (const file of linkedFiles) cpSync(path.join(ROOT, file), path.join(outDir, copyName(file)));
  },
});
