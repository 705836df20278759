/**
 * Bundles `dist/src` into `dist/lib`, which the package ships. Node.js spends more time on finding a module than on running it.
 *
 * All entry points are bundled together, so they share one copy of each module. A module that is loaded by its path, such
 * as a thread's program, keeps that path. `dist/src` can therefore stand in for `dist/lib`, as it does in patched builds.
 */

import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { build, type Plugin, type PreRenderedChunk, type RenderedChunk } from 'rolldown';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const SOURCES = path.join(ROOT, 'dist/src');
const OUTPUT = path.join(ROOT, 'dist/lib');
/** The name is distinctive, because the code recognizes by it that an application has not bundled it again. */
const CHUNKS = 'dqlite-node-chunks';

/** Modules that are loaded by a path which `LOADED_BY_PATH` does not match. */
const OTHER_ENTRY_POINTS = [
  'base/host/compile-cache.js',
  'base/host/dqlite-node-thread.js',
  'base/host/missing-globals.js',
  'cli/commands.js',
  'supervisor/hook/commit-link.js',
];
/** Runs in a browser. scripts/console.ts bundles it. */
const CONSOLE_PAGE = path.join(ROOT, 'src/node/console/page');
const TRACED_FILES = 'traced-files.js';
const OTHER_TRACED_FILES = ['../src/base/lib/version.js', '@sqlite.org/sqlite-wasm/sqlite3.wasm', 're2js'];
const LOADED_BY_PATH = /(?:new URL|loadModule)\(['"](\.[^'"]+\.js)['"]/g;
/** Nearly every entry point loads these modules and their imports, which would otherwise be split into dozens of chunks. */
const BASE_CHUNK = /^(?:base\/(?:lib|sql)\/|protocol\/wire\/|base\/host\/node\.js$)/;
/** The executable's files are shipped as they are. */
const isExecutable = (name: string): boolean => name === 'cli/main.js';

const nameOf = (file: string): string => path.relative(SOURCES, file).replaceAll(path.sep, '/');
const read = (file: string): string => readFileSync(file, 'utf8');
const filesIn = (directory: string): string[] =>
  readdirSync(directory, { recursive: true, encoding: 'utf8' }).map(name => path.join(directory, name));

/** Returns the modules that a source file loads by their paths. `file` is in `dist/src`. */
const loadedBy = (file: string): string[] =>
  [...read(file).matchAll(LOADED_BY_PATH)].map(match => nameOf(path.resolve(path.dirname(file), match[1]!)));

function loadedModules(): string[] {
  const loaded = filesIn(path.join(ROOT, 'src'))
    .filter(file => /^[^.]+\.ts$/.test(path.basename(file)) && !file.startsWith(CONSOLE_PAGE))
    .flatMap(file => loadedBy(path.join(SOURCES, path.relative(path.join(ROOT, 'src'), file)).replace(/ts$/, 'js')));
  return [...new Set([...loaded, ...OTHER_ENTRY_POINTS])].filter(name => !isExecutable(name)).sort();
}

function entryPoints(): string[] {
  const packageFiles = [path.join(ROOT, 'package.json'), ...filesIn(path.join(ROOT, 'dist/require'))];
  const exported = packageFiles.flatMap(file =>
    [...read(file).matchAll(/(?:dist|\.\.)\/lib\/([\w./-]+\.js)['"]/g)].map(match => match[1]!),
  );
  return [...new Set([...exported, ...loadedModules()])].sort();
}

/** Writes the list of files that a tracer such as `@vercel/nft` cannot find, because their paths are computed. It never runs. */
function writeTracedFiles(): void {
  const modules = loadedModules().filter(name => !name.startsWith('cli/'));
  const specifiers = [...modules.map(name => `./${name}`), ...OTHER_TRACED_FILES];
  const lines = specifiers.map(specifier => `require.resolve('${specifier}');\n`);
  writeFileSync(
    path.join(OUTPUT, TRACED_FILES),
    ['// File tracers read this list. It never runs.\n', ...lines].join(''),
  );
}

/** Leads tracers to that list from each chunk that starts a thread: `@vercel/nft` by the URL, and Turbopack by `require.resolve`. */
function referenceToTracedFiles({ fileName, moduleIds }: RenderedChunk): string {
  if (!moduleIds.some(id => existsSync(id) && loadedBy(id).length > 0)) return '';
  const list = path.posix.relative(path.posix.dirname(fileName), TRACED_FILES);
  return `function tracedFiles() { return [new URL('./${list}', import.meta.url), require.resolve('./${list}')]; }`;
}

const MODULE_URL = '\0module-url';
/** In an application's bundle, every module has the URL of that bundle, which is undefined in CommonJS. */
const MODULE_URL_SOURCE = `
const root = /^(.*\\/)${CHUNKS}\\/[^/]+$/.exec(import.meta.url)?.[1];
export const moduleUrl = name => (root === undefined ? import.meta.url : root + name);`;

/** Gives each module the `import.meta.url` that it would have as a separate file. */
const keepModuleUrls: Plugin = {
  name: 'keep-module-urls',
  resolveId: id => (id === MODULE_URL ? id : undefined),
  load: id => (id === MODULE_URL ? MODULE_URL_SOURCE : undefined),
  transform(code, id) {
    if (!id.startsWith(SOURCES) || !code.includes('import.meta.url')) return undefined;
    const replaced = code.replaceAll('import.meta.url', `moduleUrl(${JSON.stringify(nameOf(id))})`);
    return `import { moduleUrl } from ${JSON.stringify(MODULE_URL)};\n${replaced}`;
  },
};

/** Names a chunk after the directory with most of its modules, for stack traces. Its extension saves Node.js a look at package.json. */
function chunkFileName({ moduleIds }: PreRenderedChunk): string {
  const directories = moduleIds.filter(existsSync).map(id => path.posix.dirname(nameOf(id)).split('/', 2).join('-'));
  const countOf = (directory: string): number => directories.filter(other => other === directory).length;
  const [commonest = 'shared'] = directories.toSorted((a, b) => countOf(b) - countOf(a));
  return `${CHUNKS}/${commonest.replaceAll('.', '-')}-[hash].mjs`;
}

/** Returns the import that an entry point starts with. The bundler would put the imports of chunks before it. */
function importOfGlobals({ isEntry, facadeModuleId }: RenderedChunk): string {
  return (
    (isEntry && /^import '.*\/missing-globals\.js';$/m.exec(read(facadeModuleId!).replaceAll('"', "'"))?.[0]) || ''
  );
}

rmSync(OUTPUT, { recursive: true, force: true });
await build({
  cwd: SOURCES,
  input: Object.fromEntries(entryPoints().map(name => [name.replace(/\.js$/, ''), path.join(SOURCES, name)])),
  platform: 'node',
  tsconfig: false,
  external: id => !id.startsWith('.') && !path.isAbsolute(id) && id !== MODULE_URL,
  plugins: [keepModuleUrls],
  preserveEntrySignatures: 'strict',
  // An import from a directory's index then loads only the modules that it names.
  treeshake: { moduleSideEffects: id => id.endsWith('missing-globals.js') },
  onwarn: warning => {
    throw new Error(warning.message);
  },
  output: {
    dir: OUTPUT,
    format: 'esm',
    chunkFileNames: chunkFileName,
    banner: importOfGlobals,
    postFooter: referenceToTracedFiles,
    keepNames: true,
    // An application's bundler must find the literal `require` in `re2.ts`.
    polyfillRequire: false,
    minifyInternalExports: false,
    codeSplitting: { groups: [{ name: 'base', test: id => BASE_CHUNK.test(nameOf(id)) }] },
  },
});
writeTracedFiles();
