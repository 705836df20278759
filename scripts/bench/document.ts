/** Writes results into the performance page, between markers. */

import { readFileSync, writeFileSync } from 'node:fs';
import { markdownSections, warningsOf, type Report } from './report.ts';

const END = '<!-- end -->';

/** Replaces only the sections that the run measured. Returns false, and writes nothing, if the run has warnings. */
export function updateDocument(file: string, report: Report): boolean {
  if (warningsOf(report).length > 0) return false;
  let text = readFileSync(file, 'utf8');
  for (const [marker, markdown] of markdownSections(report)) {
    const begin = `<!-- ${marker} -->`;
    const from = text.indexOf(begin);
    const to = text.indexOf(END, from);
    if (from === -1 || to === -1) throw new Error(`${file} is missing the markers ${begin} and ${END}`);
    text = `${text.slice(0, from + begin.length)}\n\n${markdown}\n\n${text.slice(to)}`;
  }
  writeFileSync(file, text);
  return true;
}
