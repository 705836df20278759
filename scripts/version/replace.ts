/** Replaces the package's version in a text, except where it says which version introduced or measured something. */

/** What precedes the current version: an image tag, a tarball, a build argument, the constant, or the README's sentence. */
const PREFIXES = ['dqlite-node:', 'dqlite-node-', 'ARG VERSION=', "const VERSION = '", 'This is version '];
/** The member table of `status`, with the part of its header before the version. */
const STATUS_TABLE = /^(id +address +role +)version +state\n(?:\d.*\n)+/gm;
const COLUMN_GAP = 2;

export interface VersionChange {
  readonly from: string;
  readonly to: string;
}

export function replaceVersion(file: string, text: string, change: VersionChange, date: string): string {
  const { from, to } = change;
  if (file === 'CHANGELOG.md') return text.replace('\n## Unreleased\n', `\n## ${to} (${date})\n`);
  const whole = `${from.replaceAll('.', '\\.')}(?![\\w-]|\\.\\d)`;
  const prefixes = [...PREFIXES, '"name": "dqlite-node",\\s+"version": "'].join('|');
  return text
    .replaceAll(new RegExp(`(?<=${prefixes})${whole}`, 'g'), to)
    .replaceAll(STATUS_TABLE, (table, start: string) => replaceInTable(table, start.length, change));
}

/** Keeps the columns aligned, as `status` does. */
function replaceInTable(table: string, offset: number, { from, to }: VersionChange): string {
  const rows = table
    .trimEnd()
    .split('\n')
    .map(line => {
      const [, version, state] = /^(\S+) +(.*)$/.exec(line.slice(offset))!;
      return { start: line.slice(0, offset), version: version === from ? to : version!, state: state! };
    });
  const width = Math.max(...rows.map(({ version }) => version.length)) + COLUMN_GAP;
  return rows.map(({ start, version, state }) => `${start}${version.padEnd(width)}${state}\n`).join('');
}
