/**
 * Packs the web console into `dist/src/node/console/files.js`. The page is one script. It loads `editor.js` (CodeMirror) and
 * `plot.js` (uPlot) on demand, which are bundled with those packages and their licenses.
 */

import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { gzipSync } from 'node:zlib';
import { build, type Plugin } from 'esbuild';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const PAGE = path.join(ROOT, 'src/node/console/page');
/** These are large, and load when they are needed. */
const BUNDLES: Readonly<Record<string, string>> = { editor: 'SQL editor', plot: 'chart module' };

const LOAD_ON_DEMAND: Plugin = {
  name: 'load on demand',
  setup: plugin =>
    plugin.onResolve({ filter: /^\.\/\w+\.ts$/ }, ({ kind, path: file }) =>
      kind === 'dynamic-import' ? { path: file.replace(/ts$/, 'js'), external: true } : undefined,
    ),
};

const read = (...parts: readonly string[]): string => readFileSync(path.join(...parts), 'utf8');

/** Returns the bundle, and the licenses of the packages in it as a comment. */
async function bundle(entry: string): Promise<{ code: string; licenses: string }> {
  const { outputFiles, metafile } = await build({
    ...{ absWorkingDir: ROOT, entryPoints: [path.join(PAGE, `${entry}.ts`)], plugins: [LOAD_ON_DEMAND] },
    ...{ bundle: true, minify: true, format: 'esm', target: 'es2022', write: false, metafile: true },
  });
  const directories = Object.keys(metafile.inputs).flatMap(
    file => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file)?.[0] ?? [],
  );
  const namesByLicense = new Map<string, string[]>();
  for (const directory of [...new Set(directories)].sort()) {
    const license = read(ROOT, directory, 'LICENSE').trim();
    const { name, version } = JSON.parse(read(ROOT, directory, 'package.json')) as Record<string, string>;
    namesByLicense.set(license, [...(namesByLicense.get(license) ?? []), `${name} ${version}`]);
  }
  const sections = [...namesByLicense].map(([license, names]) => `${names.join(', ')}\n\n${license}`);
  const licenses = `/*! The console's ${BUNDLES[entry]} includes these packages.\n\n${sections.join('\n\n---\n\n')}\n*/\n`;
  return { code: outputFiles[0]!.text, licenses };
}

const names = readdirSync(PAGE).filter(name => /\.(?:html|css|svg)$/.test(name));
const files = new Map(names.sort().map(name => [name, read(PAGE, name)]));
let allLicenses = '';
for (const entry of Object.keys(BUNDLES)) {
  const { code, licenses } = await bundle(entry);
  files.set(`${entry}.js`, licenses + code);
  allLicenses += licenses;
}
files.set('main.js', (await bundle('main')).code);
const plotStyles = read(ROOT, 'node_modules/uplot/dist/uPlot.min.css');
files.set('plot.css', `/*! From uPlot. Its MIT license is at the top of plot.js. */\n${plotStyles}`);

const packed = [...files].map(([name, text]) => [name, gzipSync(text).toString('base64')]);
writeFileSync(
  path.join(ROOT, 'dist/src/node/console/files.js'),
  `${allLicenses}export const FILES = new Map(${JSON.stringify(packed, undefined, 2)});\n`,
);
