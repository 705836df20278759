/** Writes results between the markers of the performance page, and derives the README's table and the charts from that page. */

import { closeSync, constants, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync, writeSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { median } from '../../test/support/median.ts';
import { ROOT } from '../../test/support/paths.ts';
import { chartsOf, headlinesOf } from './headlines.ts';
import { busyWarning } from './interference.ts';
import { markdownTable, render, type Result } from './tables.ts';

export interface Machine {
  /** Names the version and the hardware. It applies to every table of the page that does not name another. */
  readonly identity: string;
  readonly disk: string;
}

const SECTION = /<!-- bench: (\S+) -->\n([\s\S]*?)<!-- end -->/g;

/** Returns the median time of a durable write of one page, in microseconds. */
function durableWriteUs(): number {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'dqlite-bench-'));
  const file = openSync(path.join(directory, 'pages'), constants.O_CREAT | constants.O_WRONLY | constants.O_DSYNC);
  const page = new Uint8Array(4096);
  const times = Array.from({ length: 500 }, () => {
    const startMs = performance.now();
    writeSync(file, page);
    return (performance.now() - startMs) * 1000;
  });
  closeSync(file);
  rmSync(directory, { recursive: true });
  return Math.round(median(times));
}

export function describeMachine(): Machine {
  const { version } = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8')) as { version: string };
  const isReleased = !readFileSync(path.join(ROOT, 'CHANGELOG.md'), 'utf8').includes('\n## Unreleased\n');
  const build = isReleased ? version : `after ${version}`;
  const cores = `${os.cpus().length} cores of an ${os.cpus()[0]?.model.trim() ?? 'unknown CPU'}`;
  return {
    identity: `Measured with dqlite-node ${build} and Node.js ${process.versions.node} on ${os.type()}, with ${cores}.`,
    disk: `A durable write of 4 KiB takes ${durableWriteUs()} µs.`,
  };
}

/** Returns the major version of Node.js in the image. The performance page is measured on it. */
export function imageNodeMajor(): string {
  return /^FROM node:(\d+)/m.exec(readFileSync(path.join(ROOT, 'deploy/Dockerfile'), 'utf8'))![1]!;
}

/** Returns the generated text of a document, by the name of its marker. */
export function sectionsOf(markdown: string): Map<string, string> {
  return new Map([...markdown.matchAll(SECTION)].map(([, name, text]) => [name!, text!.trim()]));
}

function withSections(markdown: string, sections: ReadonlyMap<string, string>): string {
  const missing = [...sections.keys()].find(name => !sectionsOf(markdown).has(name));
  if (missing !== undefined) throw new Error(`the marker <!-- bench: ${missing} --> is missing`);
  return markdown.replaceAll(SECTION, (old, name: string) =>
    sections.has(name) ? `<!-- bench: ${name} -->\n\n${sections.get(name)}\n\n<!-- end -->` : old,
  );
}

/** Returns the contents that the README and the charts must have for this page, by their paths under `root`. */
export function derivedFiles(root: string, page: string): Record<string, string> {
  const sections = sectionsOf(page);
  const readme = readFileSync(path.join(root, 'README.md'), 'utf8');
  return { 'README.md': withSections(readme, new Map([['headlines', headlinesOf(sections)]])), ...chartsOf(sections) };
}

/**
 * If the page is from another version or machine, a full run removes its tables, and a partial run labels the new ones.
 * Throws, and writes nothing, if the machine was busy.
 */
export function publish(
  root: string,
  name: string,
  result: Result,
  { identity, disk }: Machine,
  { isPartialRun = false }: { readonly isPartialRun?: boolean } = {},
): void {
  const warning = busyWarning(result.interference);
  if (warning !== undefined) throw new Error(`not published: ${warning}`);
  const pageFile = path.join(root, 'docs/reference/performance.md');
  const old = readFileSync(pageFile, 'utf8');
  const sections = sectionsOf(old);
  const isSameSetup = sections.get('machine')?.startsWith(identity) === true;
  if (!isSameSetup && !isPartialRun) {
    for (const other of sections.keys()) sections.set(other, `Not measured: run \`npm run bench -- --only ${other}\`.`);
    sections.set('machine', `${identity} ${disk}`);
  }
  const label = !isSameSetup && isPartialRun ? `\n\n${identity} ${disk}` : '';
  const page = withSections(old, sections.set(name, render(result.tables, markdownTable) + label));
  const derived = derivedFiles(root, page);
  writeFileSync(pageFile, page);
  for (const [file, text] of Object.entries(derived)) writeFileSync(path.join(root, file), text);
}
