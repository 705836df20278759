/** Shows the progress of a long write, such as VACUUM or an index build. */

import { h } from './dom.ts';
import { bytes } from './words.ts';
import type { ClientActivity } from './responses.ts';

/** Returns the progress bar for a client from `GET /running`, or undefined if the client is not running a long write. */
export function progressBar({ progress, isCommitting }: ClientActivity): HTMLElement | undefined {
  if (isCommitting) return bar('Committing', undefined, 'The changes are being written to the log and replicated.');
  if (progress === undefined) return undefined;
  const { statement, fraction, readBytes, writtenBytes, temporaryBytes } = progress;
  const amounts = [
    `${bytes(readBytes)} read`,
    temporaryBytes > 0 && `${bytes(temporaryBytes)} to temporary files`,
    `${bytes(writtenBytes)} written`,
  ];
  return bar(statement, fraction, amounts.filter(Boolean).join(' · '));
}

function bar(name: string, fraction: number | undefined, detail: string): HTMLElement {
  return h(
    'div.progress',
    {},
    h('strong', {}, name, fraction !== undefined && ` about ${Math.min(99, Math.floor(100 * fraction))}%`),
    h('span.quiet', {}, detail),
    h('progress', { value: fraction, 'aria-label': `Progress of ${name}` }),
  );
}
