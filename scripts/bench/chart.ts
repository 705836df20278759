/** Draws horizontal bar charts as SVG. */

import { number } from './tables.ts';

export interface Bar {
  readonly label: string;
  readonly value: number;
  readonly isOurs: boolean;
}

/** Each panel has its own scale, which starts at zero. A gap separates its groups. */
export interface Panel {
  readonly title: string;
  readonly groups: readonly (readonly Bar[])[];
}

const WIDTH = 720;
const MARGIN = 16;
const LINE_HEIGHT = 20;
const GAP = 8;
const BAR_X = 270;
const BAR_HEIGHT = 14;
const LONGEST_BAR = 380;
const COLORS = { ours: '#0969da', other: '#afb8c1', text: '#1f2328', background: '#f6f8fa' };

const escaped = (text: string): string => text.replaceAll('&', '&amp;').replaceAll('<', '&lt;');

function textAt(x: number, y: number, text: string, weight = 'normal'): string {
  return `<text x="${x}" y="${y}" font-weight="${weight}">${escaped(text)}</text>`;
}

function barAt(y: number, { label, value, isOurs }: Bar, maximum: number): string[] {
  const width = Math.round((LONGEST_BAR * value) / maximum);
  const color = isOurs ? COLORS.ours : COLORS.other;
  return [
    textAt(MARGIN, y, label),
    `<rect x="${BAR_X}" y="${y - BAR_HEIGHT + 2}" width="${width}" height="${BAR_HEIGHT}" fill="${color}"/>`,
    textAt(BAR_X + width + GAP, y, number(value)),
  ];
}

/** The chart has its own background, so that it is readable on light and dark pages. */
export function barChart(title: string, panels: readonly Panel[]): string {
  let y = LINE_HEIGHT + GAP;
  const elements = [textAt(MARGIN, y, title, 'bold')];
  for (const panel of panels) {
    const values = panel.groups.flat().map(({ value }) => value);
    y += LINE_HEIGHT + GAP;
    elements.push(textAt(MARGIN, y, values.length > 0 ? panel.title : `${panel.title}: not measured`, 'bold'));
    for (const group of panel.groups) {
      for (const bar of group) {
        y += LINE_HEIGHT;
        elements.push(...barAt(y, bar, Math.max(...values)));
      }
      y += GAP;
    }
  }
  const height = y + GAP;
  return `<svg xmlns="http://www.w3.org/2000/svg" role="img" width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}">
<title>${escaped(title)}</title>
<rect width="${WIDTH}" height="${height}" rx="6" fill="${COLORS.background}"/>
<g font-family="sans-serif" font-size="13" fill="${COLORS.text}">
${elements.join('\n')}
</g>
</svg>
`;
}
