/**
 * The API reference, docs/reference/api.md, from the declarations that the compiler writes with their docstrings. `npm test`
 * compares, `npm run rewrite` writes it anew.
 *
 * The declarations are cut out by their layout, which is the compiler's: one that is exported starts a line, and ends
 * where its last brace closes or, without braces, at a semicolon that ends a line.
 */

import { readFileSync } from 'node:fs';
import path from 'node:path';

/** The docstring and declaration text of a name. */
interface Declaration {
  readonly name: string;
  readonly doc: string;
  readonly code: string;
}

interface Exported {
  readonly name: string;
  /** Its name in the file that declares it, below `dist/src`. */
  readonly ownName: string;
  readonly file: string;
}

interface Module {
  readonly name: string;
  readonly summary: string;
  /** The file whose exports are listed, below `dist/src`. */
  readonly index?: string;
  /** Declarations that users see but `index` does not export by name, by file. `A as B` lists A under the name B. */
  readonly others?: Readonly<Record<string, readonly string[]>>;
}

const MODULES: readonly Module[] = [
  {
    name: 'dqlite-node/client',
    summary: 'The async client. See the [client guide](../guides/client.md).',
    index: 'client/index.d.ts',
    others: { 'client/query/executor.d.ts': ['Executor'] },
  },
  {
    name: 'dqlite-node',
    summary: 'Runs a node in your application. See [Embedding a node](../guides/embedding.md).',
    index: 'node/index.d.ts',
    others: { 'recovery/archive/location.d.ts': ['ArchiveOptions'], 'core/sqlite/sqlite.d.ts': ['SqliteLimits'] },
  },
  {
    // Its index exports wrappers and aliases, to match the shape of better-sqlite3. These are the declarations behind them.
    name: 'dqlite-node/sync',
    summary:
      'The [synchronous driver](../guides/synchronous-driver.md). The default export, `Database`, implements the API of ' +
      'better-sqlite3, and `DatabaseSync` that of `node:sqlite`. Members without a description behave as in those libraries. ' +
      'The type names of `@types/better-sqlite3`, such as `Database.Options` and `Database.Transaction`, are also available.',
    others: {
      'drivers/sync/better-sqlite3/database.d.ts': ['Database', 'DatabaseOptions', 'PragmaOptions'],
      'drivers/sync/better-sqlite3/statement.d.ts': ['Statement as Database.Statement', 'RunResult'],
      'drivers/sync/better-sqlite3/transaction.d.ts': ['TransactionFunction'],
      'drivers/sync/better-sqlite3/backup.d.ts': ['BackupOptions', 'BackupProgress'],
      'drivers/sync/better-sqlite3/error.d.ts': ['SqliteError'],
      'drivers/sync/node-sqlite/database-sync.d.ts': ['backup', 'DatabaseSync', 'DatabaseSyncOptions'],
      'drivers/sync/node-sqlite/statement-sync.d.ts': ['StatementSync', 'StatementOptions', 'StatementResult'],
      'drivers/sync/node-sqlite/tag-store.d.ts': ['TagStore'],
      'drivers/sync/replicated/options.d.ts': ['ClusterOptions'],
      'drivers/sync/lock-signal.d.ts': ['LockSignal'],
    },
  },
  {
    name: 'dqlite-node/sqlite3',
    summary:
      'The [API of the `sqlite3` package](../guides/sqlite3.md). Members without a description behave as in that package.',
    others: {
      'drivers/sync/sqlite3/database.d.ts': ['DatabaseOptions'],
      'drivers/sync/sqlite3/callbacks.d.ts': ['Sqlite3Error'],
    },
  },
  {
    name: 'dqlite-node/past',
    summary: 'Point-in-time recovery and historical queries. See [Undo](../operations/undo.md).',
    index: 'recovery/point-in-time/index.d.ts',
  },
  {
    name: 'dqlite-node/testing',
    summary: 'Throwaway databases and clusters for your tests. See [Testing your application](../guides/testing.md).',
    index: 'node/testing/index.d.ts',
  },
  {
    name: 'dqlite-node/kysely',
    summary: 'The [Kysely dialect](../guides/orms.md#kysely).',
    index: 'drivers/kysely/index.d.ts',
  },
  {
    name: 'dqlite-node/drizzle',
    summary: 'The [Drizzle driver](../guides/orms.md#drizzle).',
    index: 'drivers/drizzle/index.d.ts',
    others: { 'drivers/drizzle/database-0.d.ts': ['Database0'], 'drivers/drizzle/types-1.d.ts': ['Database1'] },
  },
  {
    name: 'dqlite-node/prisma',
    summary: 'The [Prisma adapter](../guides/orms.md#prisma).',
    index: 'drivers/prisma/index.d.ts',
  },
  {
    name: 'dqlite-node/socket.io',
    summary: 'The [Socket.IO adapter](../guides/live-queries.md#socketio).',
    index: 'drivers/socket.io/index.d.ts',
  },
];

/** Members that only Kysely and Prisma call. */
const HIDDEN: readonly string[] = [
  ...['Adapter', 'Driver', 'Introspector', 'QueryCompiler'].map(name => `DqliteDialect.create${name}`),
  ...['provider', 'adapterName', 'connect'].map(name => `PrismaDqlite.${name}`),
];

function docText(comment: string): string {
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

/** Matches the start of a member: its comment and its first line. */
const MEMBER = /^ {4}(?:\/\*\*(?:[^*]|\*(?!\/))*\*\/\n {4})?[^\s}/][^\n]*(?:\n {5,}[^\n]*|\n {4}\}[^\n]*)*\n/gm;

function withoutInternals(owner: string, code: string): string {
  return code
    .replaceAll(MEMBER, member => {
      const line = member.replace(/^ {4}\/\*\*(?:[^*]|\*(?!\/))*\*\/\n/, '').trim();
      const name = /^(?:(?:abstract|static|readonly|get|protected) )*([\w$#]+)/.exec(line)?.[1] ?? '';
      const isHidden =
        HIDDEN.includes(`${owner}.${name}`) || name === '#private' || /^(?:private|protected) /.test(line);
      return isHidden ? '' : member;
    })
    .replace(/^export (?:declare )?/, '')
    .replaceAll(/^( {4})+/gm, indent => ' '.repeat(indent.length / 2));
}

function declarationOf(dist: string, { name, ownName, file }: Exported): Declaration {
  const text = readFileSync(path.join(dist, file), 'utf8');
  const kind = '(?:declare )?(?:abstract )?(?:class|interface|type|const|function)';
  const found = new RegExp(`^(/\\*\\*(?:[^*]|\\*(?!/))*\\*/\\n)?(export ${kind} ${ownName}\\b)`, 'm').exec(text);
  if (found === null) throw new Error(`${file} has no ${ownName}`);
  const start = found.index + (found[1]?.length ?? 0);
  const doc = docText(found[1]?.trimEnd() ?? '');
  const code = withoutInternals(name, text.slice(start, endOf(text, start))).replace(ownName, name);
  const alias = /^type \w+ = (\w+);$/.exec(code)?.[1];
  const from = new RegExp(`^import [^;]*\\b${alias}\\b[^;]* from '([^']+)';`, 'm').exec(text)?.[1];
  if (alias === undefined || from === undefined) return { name, doc, code };
  const target = declarationFile(file, from);
  // The index of another directory re-exports it.
  const exported = target.endsWith('index.d.ts') && exportsOf(dist, target).find(other => other.name === alias);
  const original = declarationOf(dist, { ...(exported || { ownName: alias, file: target }), name });
  return { ...original, doc: doc === '' ? original.doc : doc };
}

function declarationFile(file: string, from: string): string {
  return path.join(path.dirname(file), from.replace(/\.ts$/, '.d.ts'));
}

/** The names that a module exports. */
function exportsOf(dist: string, file: string): Exported[] {
  const text = readFileSync(path.join(dist, file), 'utf8');
  const exported: Exported[] = [];
  for (const [, names, from] of text.matchAll(/^export (?:type )?\{([^}]*)\} from '([^']+)';/gm)) {
    const target = declarationFile(file, from!);
    for (const [, ownName, name = ownName] of names!.matchAll(/(?:type )?(\w+)(?: as (\w+))?\s*(?:,|$)/g)) {
      // The index of another directory re-exports it.
      const passedOn = target.endsWith('index.d.ts')
        ? exportsOf(dist, target).find(other => other.name === ownName)
        : undefined;
      exported.push({ name: name!, ownName: passedOn?.ownName ?? ownName!, file: passedOn?.file ?? target });
    }
  }
  const ownFiles = [
    file,
    ...[...text.matchAll(/^export (?:type )?\* from '([^']+)';/gm)].map(m => declarationFile(file, m[1]!)),
  ];
  for (const own of ownFiles) {
    const declarations = readFileSync(path.join(dist, own), 'utf8');
    const pattern = /^export (?:declare )?(?:abstract )?(?:function|const|class|interface|type) (\w+)/gm;
    for (const [, name] of declarations.matchAll(pattern)) exported.push({ name: name!, ownName: name!, file: own });
  }
  return exported;
}

function listedIn(dist: string, { index, others = {} }: Module): Exported[] {
  const listed = index === undefined ? [] : exportsOf(dist, index);
  for (const [file, entries] of Object.entries(others)) {
    for (const entry of entries) {
      const [ownName, name = ownName] = entry.split(' as ') as [string, string?];
      listed.push({ name, ownName, file });
    }
  }
  return listed;
}

/** Functions first, then values, classes, types; each in the order of the file. */
function inOrder(declarations: readonly Declaration[]): Declaration[] {
  const rank = ({ code }: Declaration): number =>
    ['function', 'const', 'class'].findIndex(kind => code.startsWith(kind)) >>> 0;
  return declarations.toSorted((a, b) => rank(a) - rank(b));
}

const DEPRECATED_MEMBER = /^ {2}\/\*\* @deprecated .*\n.*\n/gm;

/** The whole reference, in Markdown. Deprecated names still work, but are listed only on request. */
export function apiReference(dist: string, { includesDeprecated }: { includesDeprecated?: boolean } = {}): string {
  const parts = [
    '# API reference',
    'This page is generated from the doc comments by `npm run rewrite`. For an overview, see [Choosing an API](../guides/choosing-an-api.md).',
    MODULES.map(({ name }) => `- [${name}](#${name.replaceAll(/[/.]/g, '')})`).join('\n'),
  ];
  const seen = new Set<string>();
  for (const module of MODULES) {
    parts.push(`## ${module.name}`, module.summary);
    // A type and a value may share a name, and several modules may export one declaration.
    const names = listedIn(dist, module).filter(exported => {
      const key = `${exported.name} ${declarationOf(dist, exported).code}`;
      return !seen.has(key) && seen.add(key);
    });
    for (const { name, doc, code } of inOrder(names.map(exported => declarationOf(dist, exported)))) {
      if (doc.startsWith('@deprecated') && !includesDeprecated) continue;
      parts.push(`### ${name}`);
      if (doc !== '') parts.push(doc);
      parts.push(`\`\`\`ts\n${includesDeprecated ? code : code.replaceAll(DEPRECATED_MEMBER, '')}\n\`\`\``);
    }
  }
  return `${parts.join('\n\n')}\n`;
}
