/**
 * Reads the declaration files that the compiler writes.
 *
 * Declarations are cut out by the compiler's layout: each starts a line, and ends where its last brace closes or,
 * without braces, at a semicolon that ends a line.
 */

import { readFileSync } from 'node:fs';
import path from 'node:path';

export interface Declaration {
  /** The name in the reference. */
  readonly name: string;
  /** The name in `file`. */
  readonly ownName: string;
  readonly file: string;
  readonly doc: string;
  readonly code: string;
}

/** Members that only Kysely and Prisma call. */
const HIDDEN: readonly string[] = [
  ...['Adapter', 'Driver', 'Introspector', 'QueryCompiler'].map(name => `DqliteDialect.create${name}`),
  ...['provider', 'adapterName', 'connect'].map(name => `PrismaDqlite.${name}`),
];

export function docText(comment: string): string {
  return comment
    .replace(/^\/\*\*\s?/, '')
    .replace(/\s*\*\/$/, '')
    .replaceAll(/^ *\* ?/gm, '')
    .trim();
}

/** The end of the declaration that starts at `start`. */
function endOf(text: string, start: number): number {
  let depth = 0;
  for (let i = start; i < text.length; i++) {
    if (text.startsWith('/*', i)) i = text.indexOf('*/', i) + 1;
    else if ('{(['.includes(text[i]!)) depth++;
    else if ('})]'.includes(text[i]!)) {
      depth--;
      if (depth === 0 && text[i] === '}' && text[i + 1] === '\n') return i + 1;
    } else if (depth === 0 && text[i] === ';' && text[i + 1] === '\n') return i + 1;
  }
  return text.length;
}

const COMMENT = String.raw`/\*\*(?:[^*]|\*(?!/))*\*/`;
const KIND = '(?:declare )?(?:abstract )?(?:class|interface|type|const|function)';

/** Matches a member of a class or interface, and captures its comment and its signature. */
export const MEMBER: RegExp = new RegExp(
  String.raw`^ {2}(?:(${COMMENT})\n {2})?([^\s}/].*(?:\n {3,}.*|\n {2}\}.*)*)\n`,
  'gm',
);

function withoutInternals(owner: string, code: string): string {
  return code
    .replace(/^(?:export )?(?:declare )?/, '')
    .replaceAll(/^( {4})+/gm, indent => ' '.repeat(indent.length / 2))
    .replaceAll(MEMBER, (member, _comment, signature: string) => {
      const name = /^(?:(?:abstract|static|readonly|get) )*([\w$]+)/.exec(signature)?.[1];
      return HIDDEN.includes(`${owner}.${name}`) || /^(?:#private|private |protected )/.test(signature) ? '' : member;
    });
}

function declarationFile(file: string, from: string): string {
  return path.join(path.dirname(file), from.replace(/\.[jt]s$/, '.d.ts'));
}

interface Binding {
  readonly name: string;
  readonly ownName: string;
  readonly from: string;
}

/** The names that a file imports or re-exports. */
function bindingsIn(text: string, keyword: 'import' | 'export'): Binding[] {
  const statements = text.matchAll(new RegExp(`^${keyword} (?:type )?\\{([^}]*)\\} from '([^']+)';`, 'gm'));
  return [...statements].flatMap(([, names, from]) =>
    [...names!.matchAll(/(\w+)(?: as (\w+))?\s*(?:,|$)/g)].map(([, ownName, name = ownName]) => ({
      name: name!,
      ownName: ownName!,
      from: from!,
    })),
  );
}

function starExports(file: string, text: string): string[] {
  return [...text.matchAll(/^export (?:type )?\* from '([^']+)';/gm)].map(([, from]) => declarationFile(file, from!));
}

export function exportsOf(file: string): string[] {
  const text = readFileSync(file, 'utf8');
  return [
    ...bindingsIn(text, 'export').map(({ name }) => name),
    ...[...text.matchAll(new RegExp(`^export ${KIND} (\\w+)`, 'gm'))].map(([, name]) => name!),
    ...starExports(file, text).flatMap(exportsOf),
  ];
}

export function renamed(declaration: Declaration, name: string): Declaration {
  const start = new RegExp(`^(${KIND}) ${declaration.name}\\b`, 'gm');
  return { ...declaration, name, code: declaration.code.replaceAll(start, `$1 ${name}`) };
}

/** Returns what `name` means in `file`: its declaration, or the name of the other package that declares it. */
export function resolve(file: string, name: string): Declaration | string | undefined {
  const text = readFileSync(file, 'utf8');
  // Overloads share a name, and so can a type and a value.
  const matches = [...text.matchAll(new RegExp(`^(${COMMENT}\\n)?(?=(?:export )?${KIND} ${name}\\b).`, 'gm'))];
  if (matches.length > 0) {
    const doc = matches
      .flatMap(([, comment]) => (comment === undefined ? [] : docText(comment.trimEnd())))
      .join('\n\n');
    const starts = matches.map(match => match.index + match[0].length - 1);
    const code = starts.map(start => withoutInternals(name, text.slice(start, endOf(text, start)))).join('\n');
    const alias = /^type \w+ = (\w+);$/.exec(code)?.[1];
    const original = alias === undefined ? undefined : resolve(file, alias);
    if (typeof original === 'object' && original.file !== file)
      return { ...renamed(original, name), doc: doc || original.doc };
    return { name, ownName: name, file, doc, code };
  }
  const binding = [...bindingsIn(text, 'export'), ...bindingsIn(text, 'import')].find(other => other.name === name);
  if (binding === undefined)
    return starExports(file, text)
      .map(other => resolve(other, name))
      .find(Boolean);
  if (!binding.from.startsWith('.')) return binding.from;
  const found = resolve(declarationFile(file, binding.from), binding.ownName);
  return typeof found === 'object' ? renamed(found, name) : found;
}
