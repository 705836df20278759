/** Formats the pages of the API reference. */

import { type Declaration, docText, MEMBER } from './declarations.ts';
import type { EntryPoint } from './entry-points.ts';

export interface Page {
  readonly entryPoint: EntryPoint;
  readonly listed: Declaration[];
  /** Types that the signatures use, but no entry point exports. */
  readonly supporting: Declaration[];
  /** Names that are defined on another page or in another package. */
  readonly elsewhere: Map<string, { readonly page: Page; readonly name: string } | string>;
}

export function fileOf({ entryPoint }: Page): string {
  return `${entryPoint.name.split('/')[1] ?? 'node'}.md`;
}

const block = (code: string): string => `\`\`\`ts\n${code}\n\`\`\``;
const anchorOf = (heading: string): string => heading.toLowerCase().replaceAll(/[^\w-]/g, '');
const byName = (a: Declaration, b: Declaration): number => a.name.localeCompare(b.name, 'en');

/** Nearly every field of an options or result type is read-only, so the modifier only hides the names. */
function withoutReadonly(code: string): string {
  return /^(?:interface|type) /.test(code) ? code.replaceAll(/^( +)readonly (?=\w+\??:)/gm, '$1') : code;
}

/** Separates the methods from a class or interface. Overloads share a heading. */
function splitMethods({ name, code }: Declaration): { rest: string; methods: Map<string, string[]> } {
  const methods = new Map<string, string[]>();
  if (!/^(?:abstract |class |interface )/.test(code)) return { rest: code, methods };
  const rest = code.replaceAll(MEMBER, (member, comment: string | undefined, signature: string) => {
    const method = /^(?:(?:abstract|static) )*(\w+)\??[(<]/.exec(signature)?.[1];
    if (method === undefined || method === 'constructor') return member;
    const heading = `${name}.${method}`;
    methods.set(heading, [
      ...(methods.get(heading) ?? []),
      docText(comment ?? ''),
      block(signature.replaceAll(/^ {2}/gm, '')),
    ]);
    return '';
  });
  return { rest: rest.replace(/\{\n\}$/, '{}'), methods };
}

function sectionsOf({ listed, supporting }: Page): [string, Declaration[]][] {
  const matching = (kind: RegExp): Declaration[] => listed.filter(({ code }) => kind.test(code)).toSorted(byName);
  return Object.entries({
    'Functions and constants': matching(/^(?:function|const) /),
    Classes: matching(/^(?:abstract|class) /),
    Types: matching(/^(?:interface|type) /),
    'Supporting types': supporting.toSorted(byName),
  }).filter(([, declarations]) => declarations.length > 0);
}

/** Returns a function that returns the anchor of each heading in turn. GitHub numbers repeated anchors. */
function anchorSequence(): (heading: string) => string {
  const counts = new Map<string, number>();
  return heading => {
    const anchor = anchorOf(heading);
    const count = counts.get(anchor) ?? 0;
    counts.set(anchor, count + 1);
    return count === 0 ? anchor : `${anchor}-${count}`;
  };
}

function anchorsOf(page: Page): Map<string, string> {
  const next = anchorSequence();
  const declarations = sectionsOf(page).flatMap(([, section]) => section);
  const headings = declarations.flatMap(declaration => [declaration.name, ...splitMethods(declaration).methods.keys()]);
  return new Map(headings.map(heading => [heading, next(heading)]));
}

export function formatPage(page: Page): string {
  const anchors = anchorsOf(page);
  const link = (heading: string, text = heading): string => `[${text}](#${anchors.get(heading)})`;
  const index: string[] = [];
  const body: string[] = [];
  for (const [title, declarations] of sectionsOf(page)) {
    index.push(`- **${title}:** ${declarations.map(({ name }) => link(name)).join(', ')}`);
    body.push(`## ${title}`);
    if (title === 'Supporting types') body.push('The signatures above use these types.');
    for (const declaration of declarations) {
      const { rest, methods } = splitMethods(declaration);
      const links = [...methods.keys()].toSorted().map(heading => link(heading, heading.split('.').at(-1)));
      body.push(`### ${declaration.name}`, declaration.doc, block(withoutReadonly(rest)));
      if (links.length > 3) body.push(`Methods: ${links.join(', ')}`);
      for (const [heading, parts] of methods) body.push(`#### ${heading}`, ...parts);
    }
  }
  const elsewhere = [...page.elsewhere].map(([name, at]) =>
    typeof at === 'string' ? `\`${name}\` (${at})` : `[${name}](${fileOf(at.page)}#${anchorsOf(at.page).get(at.name)})`,
  );
  if (elsewhere.length > 0) index.push(`- **Defined elsewhere:** ${elsewhere.toSorted().join(', ')}`);
  const { name, summary } = page.entryPoint;
  const parts = [`# ${name}`, `${summary} Part of the [API reference](../api.md).`, index.join('\n'), ...body];
  return `${parts.filter(Boolean).join('\n\n').replaceAll('```\n\n```ts\n', '')}\n`;
}

export function formatOverview(pages: readonly Page[]): string {
  const rows = pages.map(page => {
    const { name, summary } = page.entryPoint;
    const sentence = summary.replaceAll(/\[([^\]]+)\]\([^)]+\)/g, '$1').split(/\.(?: |$)/)[0];
    return `| [\`${name}\`](api/${fileOf(page)}) | ${sentence} |`;
  });
  return `# API reference

Each entry point has a page, which \`npm run rewrite\` generates from the doc comments. For an overview, see [Choosing an API](../guides/choosing-an-api.md).
The fields of interfaces and type aliases are shown without \`readonly\`.

| Entry point | Purpose |
| --- | --- |
${rows.join('\n')}

[\`dqlite-node/register\`](../guides/register.md) and [\`dqlite-node/thread\`](../guides/embedding.md#bundlers) are loaded for their side effects.
`;
}
