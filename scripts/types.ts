/**
 * Writes the package's type declarations to `dist/types`: those of `dist/src` that the exports can reach. It relies on the
 * compiler's output format, in which every statement starts at the beginning of a line.
 */

import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
/** A statement with its doc comment. It ends before the next one. */
const START = String.raw`(?:/\*\*(?:(?!\*/)[^])*\*/\n)?(?:import|export|declare|interface|type) `;
const STATEMENT = new RegExp(`^${START}[^]*?(?:;|^})\\n(?=${START}|/\\*|(?![^]))`, 'gm');
const DECLARATION = /^(?:export |declare |abstract )*(?:class|const|function|interface|namespace|type) (\w+)/m;
const LIST = /^(import|export)( type)? (?:\{(.*)\}|\* as (\w+))(?: from ['"](.+)['"])?;$/m;
const STAR = /^export (?:type )?\* from ['"](.+)['"];$/;
const ALL = '*';

/** The names that are needed from each file, by its path below `dist/src`. */
const needed = new Map<string, Set<string>>();
const output = new Map<string, string>();

function need(file: string, name: string): void {
  const names = needed.get(file) ?? new Set();
  needed.set(file, names);
  if (!names.has(name)) output.set(file, prune(file, names.add(name)));
}

/** Returns the declarations of `names` and of what they refer to. Marks their imports as needed. */
function prune(file: string, names: ReadonlySet<string>): string {
  const text = readFileSync(path.join(ROOT, 'dist/src', file), 'utf8');
  const statements = [...text.matchAll(STATEMENT)].map(([statement]) => statement);
  const used = new Set(names);
  const kept = new Map<string, string>();
  const imports: (readonly [from: string, name: string])[] = [];
  for (let size = 0; size < used.size;) {
    size = used.size;
    for (const statement of statements) {
      const code = statement.replaceAll(/\/\*\*[^]*?\*\//g, '').trim();
      const isPublic = used.has(ALL) && code.startsWith('export');
      const [list, keyword, type = '', specifiers = '', namespace, from] = LIST.exec(code) ?? [];
      const [, starred] = STAR.exec(code) ?? [];
      if (starred !== undefined) {
        kept.set(statement, `${code}\n`);
        for (const name of names) imports.push([starred, name]);
      } else if (list === undefined) {
        if (!isPublic && !used.has(DECLARATION.exec(code)?.[1] ?? '')) continue;
        kept.set(statement, statement);
        for (const [word] of code.matchAll(/\w+/g)) used.add(word);
        for (const [, target, name] of code.matchAll(/import\(['"](.+?)['"]\)\.(\w+)/g)) imports.push([target!, name!]);
      } else if (namespace !== undefined) {
        if (!used.has(namespace)) continue;
        kept.set(statement, `${list}\n`);
        imports.push([from!, ALL]);
      } else {
        // A re-export is not in scope, so the words of other declarations cannot refer to it.
        const scope = keyword === 'export' ? names : used;
        const chosen = specifiers
          .split(',')
          .filter(one => /\w/.test(one) && (isPublic || scope.has(/(\w*)\s*$/.exec(one)![1]!)));
        if (chosen.length === 0) continue;
        kept.set(
          statement,
          `${keyword}${type} {${chosen.join(',').trimEnd()} }${from === undefined ? '' : ` from '${from}'`};\n`,
        );
        for (const name of chosen.map(one => /^\s*(?:type )?(\w+)/.exec(one)![1]!)) {
          if (from === undefined) used.add(name);
          else imports.push([from, name]);
        }
      }
    }
  }
  for (const [from, name] of imports) {
    if (from.startsWith('.'))
      pending.push([path.posix.join(path.posix.dirname(file), from.replace(/\.ts$/, '.d.ts')), name]);
  }
  const references = text.match(/^\/\/\/ .*\n/gm) ?? [];
  return [...references, ...statements.map(statement => kept.get(statement) ?? ''), 'export {};\n'].join('');
}

const { exports } = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8')) as {
  readonly exports: Readonly<Record<string, { readonly types?: string | { readonly default: string } }>>;
};
const pending: [file: string, name: string][] = [];
/** The directories of the adapters that are also built as CommonJS (see `require.ts`). */
const dualDirectories = new Set<string>();
for (const { types } of Object.values(exports)) {
  if (types === undefined) continue;
  const file = path.posix.relative('dist/types', typeof types === 'string' ? types : types.default);
  pending.push([file, ALL]);
  if (typeof types !== 'string') dualDirectories.add(path.posix.dirname(file));
}
for (const [file, name] of pending) need(file, name);
rmSync(path.join(ROOT, 'dist/types'), { recursive: true, force: true });
for (const [file, text] of output) {
  const target = path.join(ROOT, 'dist/types', file);
  mkdirSync(path.dirname(target), { recursive: true });
  writeFileSync(target, text);
  // In a .d.cts file, the same imports resolve to the ORM's CommonJS declarations.
  if (dualDirectories.has(path.posix.dirname(file)))
    writeFileSync(target.replace(/ts$/, 'cts'), text.replaceAll(/(['"]\.\/[\w-]+)\.ts\b/g, '$1.cts'));
}
